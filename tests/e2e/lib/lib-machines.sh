# Fresh Debian machines that follow the manual's commands. Needs root, systemd-nspawn, net_up and
# rig/make-root. A machine is an overlay on the fresh root, with a real systemd and its own /dev/sdb.
# Unlike the hosts of lib-systemd.sh it has no libvirt, and is in the test's own network.
# needs: root
init=() loops=() installs=0
declare -A drives=()
story_cleanup() {
  local dir
  for dir in "$W"/system[0-9]*; do
    [ ! -e "$dir/pid" ] || { pkill -9 -P "$(cat "$dir/pid")"; wait_until 60 gone "$(cat "$dir/pid")"; }
    [ "$story_failed" = 0 ] || journalctl -q -D "$dir/upper/var/log/journal" -n 25 -u 'sheep*' | cut -c1-300 | sed 's/^/        /'
  done
  [ ${#loops[@]} = 0 ] || losetup -d "${loops[@]}"
}

# machine N FILE...: installs and boots machine N, with these files in /srv. If it has run before,
# it keeps its /dev/sdb.
machine() {
  local n=$1 dir=$W/system$((installs += 1)); shift
  mkdir -p "$dir"/{upper/{srv,etc,var/log/journal},work,top}
  tr -d - </proc/sys/kernel/random/uuid >"$dir/upper/etc/machine-id"
  echo "machine$n" >"$dir/upper/etc/hostname"
  cp -r "$@" "$dir/upper/srv/"
  ip -n "${NET}h$n" addr replace "10.0.0.$n/24" dev eth0
  $(inside "$n") unshare --mount bash -c 'dir=$1 root=$2 group=/sys/fs/cgroup/$3
    mount -t overlay overlay -o "lowerdir=$root,upperdir=$dir/upper,workdir=$dir/work" "$dir/top" &&
      mount -t tmpfs run /run && mount -t cgroup2 none /sys/fs/cgroup && mkdir "$group" || exit
    (echo $BASHPID >"$group/cgroup.procs"; echo $BASHPID >"$dir/pid"
     SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 exec systemd-nspawn -b -D "$dir/top" --register=no --keep-unit \
       --link-journal=no --resolv-conf=off --timezone=off --console=read-only)
    for _ in 1 2 3 4 5; do find "$group" -depth -type d -delete && break; sleep 1; done
    rm "$dir/pid"' machine "$dir" "$RIG/debian12" "machine${W##*.}-$installs" </dev/null >"$dir/screen" 2>&1 &
  disown
  wait_until 120 has_booted "$n" "$dir" || { tail "$dir/screen"; return 1; }
  at "$n" "groupadd -f --system kvm" # as udev does on a true machine
  if [ -n "${drives[$n/sdb]:-}" ]; then plug "$n" sdb "${drives[$n/sdb]}"; else new_drive "$n" sdb; fi
}
has_booted() { init[$1]=$(pgrep -xP "$(cat "$2/pid")" systemd) && at "$1" 'systemctl is-active multi-user.target'; }

# new_drive N NAME: an empty drive as /dev/NAME of machine N.
new_drive() {
  local file=$W/drive${#loops[@]} loop
  truncate -s 2G "$file" && loop=$(losetup -f --show "$file") || return
  loops+=("$loop"); plug "$1" "$2" "$loop"
}
plug() { drives[$1/$2]=$3; cp -a --remove-destination "$3" "$(files_of "$1")/dev/$2"; }
switch_off() { kill -9 "${init[$1]}"; wait_until 60 gone "${init[$1]}"; }

# at N SCRIPT: in a shell of machine N.
at() { $(shell_of "$1") "cd /srv; $2"; }
shell_of() { echo "nsenter -t ${init[$1]} --mount --uts --net --pid --root --wd env -i PATH=/usr/sbin:/usr/bin bash -ec"; }
# agree_at N SCRIPT: the same on a terminal, at which somebody answers "yes".
agree_at() { echo yes | script="cd /srv; $2" SHELL=/bin/sh script -qec "$(shell_of "$1") \"\$script\"" /dev/null; }
files_of() { echo "/proc/${init[$1]}/root"; } # machine N's file system, seen from outside
everywhere() { at 1 "$1" && at 2 "$1" && at 3 "$1"; }
status_is() { at 1 "sheep cluster info | grep '^Cluster status: $1'"; }

# page HEADING: the commands in that section of the page $manual. block HEADING N: their Nth block.
manual=start/install
section() { sed -n "/^##* $1\$/,/^##/p" "$repo/docs/$manual.md"; }
page() { section_commands "$1" | grep . || echo false; }
block() { section_commands "$1" | awk -v RS= "NR == $2" | grep . || echo false; }

# section_commands HEADING leaves out the prose, and the output in blocks whose commands follow "$ ".
section_commands() {
  section "$1" | awk '/^    \$ / { console = 1; print substr($0, 7); next }
    /^    / { if (!console) print substr($0, 5); next }
    /./ { console = 0 }
    !console { print "" }'
}

# by_hand HEADING...: the commands of these sections of the page "Work by hand", for machine $n.
by_hand() {
  local heading
  for heading; do manual=reference/by-hand page "$heading"; done | sed -E "s/--listen 10\.0\.0\.[0-9]/--listen 10.0.0.$n/"
}
