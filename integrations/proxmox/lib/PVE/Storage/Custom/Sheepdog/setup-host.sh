# shellcheck shell=bash
# The steps of `sheep-pve setup` on one host. Setup.pm sends this text over SSH and appends the call
# of one function, so a witness needs only bash and the package sheepdog. Each step can be repeated.
set -euo pipefail
export LC_ALL=C PATH=$PATH:/usr/sbin:/sbin
unset SHEEP_ADDRESS SHEEP_TOKEN SHEEP_TOKEN_FILE
dir=/var/lib/sheepdog conf=/etc/sheepdog/sheep.conf
unconfigured='SHEEP_OPTIONS=--secure --listen 127.0.0.1:7000 --nbd off'

# The label tells this host's drive from one that another host has formatted and also sees.
label=sheep-$(uname -n | cksum | cut -d' ' -f1)

refuse() {
  echo "$*" >&2
  exit 1
}

is_empty() { [ -z "$(ls -A "$dir" 2>/dev/null)" ]; }
fstab_source() { awk -v dir="$dir" '$1 !~ /^#/ && ($2 == dir || $2 == dir "/") { print $1 }' /etc/fstab; }
tag_of() { blkid -p -s "$2" -o value "$1" || true; }

# check_blank DRIVE refuses a drive that may hold anything (P7). It runs in a command substitution,
# where set -e has no effect, so each probe has its own test.
check_blank() {
  local found sys=/sys/class/block/${1##*/}
  found=$(wipefs --noheadings --output TYPE "$1" | sort -u | paste -sd' ') || refuse "cannot read the signatures of $1"
  [ -z "$found" ] || refuse "$1 is not empty: it has a signature of $found"
  [ "$(lsblk -nro NAME "$1" | wc -l)" = 1 ] || refuse "$1 is not empty: it has partitions, or another device uses it"
  found=$(ls -A "$sys/holders" && lsblk -nro MOUNTPOINT "$1") || refuse "cannot find out what uses $1"
  [ -z "$found" ] || refuse "$1 is in use by $found"
  [ "$(cat "$sys/ro")" = 0 ] || refuse "$1 is read-only"
  cmp -s -n 1M "$1" /dev/zero || refuse "$1 is not empty: it has data of an unknown kind at its start"
}

# drive_step DRIVE prints what the drive needs: format, mount or keep.
drive_step() {
  local drive entry
  [ -b "$1" ] || refuse "$1 is not a block device"
  drive=$(realpath "$1") entry=$(fstab_source)
  if [ "$(findmnt -nro MAJ:MIN --mountpoint "$dir" | tail -1)" = "$(cat "/sys/class/block/${drive##*/}/dev")" ]; then
    echo keep
    return
  fi
  is_empty || refuse "$dir is not empty, and is not on $1"
  if [ "$(tag_of "$drive" LABEL)" = "$label" ] && [ -z "$(lsblk -nro MOUNTPOINT "$drive")" ]; then
    [ -z "$entry" ] || [ "$entry" = "UUID=$(tag_of "$drive" UUID)" ] || refuse "/etc/fstab mounts another drive at $dir"
    echo mount
    return
  fi
  check_blank "$drive"
  [ -z "$entry" ] || refuse "/etc/fstab mounts another drive at $dir"
  echo format
}

# inspect ROLE NETWORK DRIVE changes nothing. It prints the host's address, and the step for its
# drive. ROLE is data, witness or client.
inspect() {
  local role=$1 address options listen step=keep
  command -v sheep >/dev/null || refuse "the package sheepdog is not installed"
  [ "$role" = witness ] || command -v sheep-pve >/dev/null || refuse "the package sheepdog-pve is not installed"
  [ "$role" != client ] || return 0
  options=$(grep '^SHEEP_OPTIONS=' "$conf") || refuse "$conf has no SHEEP_OPTIONS"
  address=$(ip -o address show to "$2" | awk '!/ secondary | temporary / && !found++ { sub("/.*", "", $4); print $4 }')
  [ "$role" != witness ] || [ -n "$address" ] || read -r _ _ address _ <<<"${SSH_CONNECTION:-}"
  [ -n "$address" ] || refuse "it has no address in $2"
  [[ $address != *:* ]] || address=[$address]
  [ "$role" != data ] || step=$(drive_step "$3")
  if [ "$options" = "$unconfigured" ]; then
    [ "$role" = data ] || is_empty || refuse "$dir is not empty"
  else
    listen=$(sed -nE 's/.*--listen[ =]([^ ]+).*/\1/p' <<<"$options")
    [[ $options == *--secure* && ${listen%:7000} == @("$address"|"$2") ]] ||
      refuse "$conf has other options than setup would write: $options"
  fi
  echo "$address $step"
}

# prepare_drive DRIVE STEP. The drive is examined again: STEP is what the operator has agreed to.
prepare_drive() {
  local step
  step=$(drive_step "$1")
  [ "$step" = "$2" ] || refuse "$1 has changed since the plan was shown"
  [ "$step" != keep ] || return 0
  [ "$step" != format ] || mkfs.ext4 -q -L "$label" "$1" </dev/null
  mkdir -p "$dir"
  if [ -z "$(fstab_source)" ]; then
    [ -z "$(tail -c1 /etc/fstab)" ] || echo >>/etc/fstab
    echo "UUID=$(blkid -p -s UUID -o value "$1") $dir ext4 defaults,nofail 0 2" >>/etc/fstab
    sync /etc/fstab
  fi
  systemctl daemon-reload
  mount -t ext4 "$1" "$dir"
}

# start_node ADDRESS [OPTION...] prints the node's status when it answers.
start_node() {
  local options="SHEEP_OPTIONS=--secure --listen $1:7000 --nbd off${2:+ ${*:2}}"
  if grep -qxF -- "$unconfigured" "$conf"; then
    sed -i "s|^SHEEP_OPTIONS=.*|$options|" "$conf"
    sync "$conf" "${conf%/*}"
  fi
  systemctl enable --quiet --now sheep
  for _ in {1..120}; do
    sheep cluster info --json 2>/dev/null && return
    sleep 0.5
  done
  refuse "its node does not answer: see journalctl -u sheep"
}
