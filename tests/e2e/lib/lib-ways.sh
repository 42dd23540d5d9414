# shellcheck shell=bash disable=SC2154,SC2034,SC2016 # lib.sh has the variables; some words are for the guest
# The same few operations on a guest, for every way of attaching. A guest is called WAY-LOAD-NUMBER,
# and so is its VDI. The target of a migration has ".2" after that. Guests run on node 1's host, and
# targets on node 2's.
#
#   plain, direct, node   QEMU's NBD client, driven through the monitor
#   vhost                 Linux with a vhost-user disk
#   kernel                Linux that runs sheep-nbd -c /dev/nbd0
#   nvme                  tests/tools/nvmehost
# needs: guest
declare -A process=() server=() owner=() feeder=() mark=() read_only=()
reconnect_delay=20 server_flags=()

# each FUNCTION [ARGUMENT...] calls it for each of the array guests.
each() { local g rc=0; for g in "${guests[@]}"; do "$1" "$g" "${@:2}" || { echo "$1 $g has failed"; rc=1; }; done; return $rc; }

way_of() { echo "${1%%-*}"; }
vdi_of() { echo "${1%.2}"; }
host_of() { [[ $1 == *.2 ]] && echo 2 || echo 1; }
type_in() { echo "$2" 1<>"$W/$1.keys"; }
monitor() { echo "$2" 1<>"$W/$1.monitor.in"; }
from_now() { mark[$1]=$(stat -c %s "$W/$1.out"); }
printed() { tail -c +"$((${mark[$1]:-0} + 1))" "$W/$1.out" | grep -aE -- "$2"; } # since from_now
run_in() { from_now "$1"; type_in "$1" "$2; echo FINISHED"; wait_until 300 printed "$1" FINISHED; }

ways_prepare() {
  if [[ $ways == *vhost* || $ways == *kernel* ]]; then
    must "the guest is made" "$repo/scripts/rig/make-guest"
    echo 'stty -echo; echo READY; while read -r line; do eval "$line"; done' >job
    { cat "$RIG/initramfs.cpio.gz"; echo job | cpio -o -H newc --quiet | gzip; } >initrd.vhost
  fi
  if [[ $ways == *kernel* ]]; then
    cp "$SHEEP_BIN/sheep-nbd" .
    { cat initrd.vhost; echo sheep-nbd | cpio -o -H newc --quiet | gzip -1; } >initrd.kernel
  fi
  [[ $ways != *nvme* ]] || must "the NVMe host is built" build_nvmehost
}

# server_start GUEST starts its sheep-nbd, if it has one. owner has its process number, as the cluster
# sees it, and server the same if it is a process of this machine.
server_start() {
  local how nodes; nodes=$(addr 1),$(addr 2),$(addr 3)
  case $(way_of "$1") in
    plain) how=(-t -k) ;;
    direct) how=(--direct -t -k) ;;
    vhost) how=(${read_only[$1]:+-r} --vhost-user) ;;
    kernel)
      from_now "$1"
      type_in "$1" "/sheep-nbd -a $nodes -c /dev/nbd0 --keep-device ${read_only[$1]:+-r} $(vdi_of "$1") </dev/null & server=\$!; echo SERVER \$server STARTS"
      wait_until 120 printed "$1" STARTS && owner[$1]=$(printed "$1" STARTS | sed 's/.*SERVER //; s/ .*//')
      return ;;
    *) return 0 ;;
  esac
  spawn sheep-nbd -a "$nodes" --zone "$(host_of "$1")" "${server_flags[@]}" "${how[@]}" "$W/$1.sock" "$(vdi_of "$1")" >>"$W/$1.nbd.log" 2>&1
  server[$1]=$spawned owner[$1]=$spawned
  wait_until 60 listens_on "$W/$1.sock" "$spawned" || return
  # QEMU 7.2 never connects again if its server ends while it reconnects.
  if [[ $1 == vhost-* && $1 != *.2 && -n ${process[$1]:-} && -z ${unplugged:-} && $(vhost_options "") != *reconnect-ms* ]]; then
    wait_until 60 grep -q memfd:memory-backend "/proc/${server[$1]}/maps" && sleep 0.5
  fi
}

server_end() { # server_end GUEST SIGNAL
  [ "$(way_of "$1")" != kernel ] || type_in "$1" "kill -$2 \$server; wait \$server"
  [ -z "${server[$1]:-}" ] || { kill -"$2" "${server[$1]}"; wait "${server[$1]}"; } 2>/dev/null
  server[$1]=
}

granted() { echo "$(vdi_of "$1")${read_only[$1]:+:empty}"; }
nvme_up() { # nvme_up GUEST [OPTION-OF-THE-GRANT]
  wait_until 60 on 2 nvme grant --no-auth "${@:2}" "$(granted "$1")" "$(nqn "$1")" || return
  [ -p "$W/$1.keys" ] || mkfifo "$W/$1.keys"
  touch "$W/$1.out" && from_now "$1"
  "$W/nvmehost" "$(nqn "$1")" "$(portal 1)" <>"$W/$1.keys" >>"$W/$1.out" 2>&1 &
  track $!; process[$1]=$spawned
}
nvme_do() { from_now "$1"; type_in "$1" "$2"; wait_until 60 printed "$1" '^ok'; }
nvme_down() { nvme_do "$1" disconnect && guest_down "$1" && wait_until 60 on 2 nvme revoke "$(granted "$1")" "$(nqn "$1")"; }

# guest_up GUEST [QEMU-OPTION...] does not wait for it. It uses a server that is still running.
guest_up() {
  local g=$1 way options socket=$W/$1.sock
  way=$(way_of "$g")
  mkfifo "$W/$g".{keys,monitor.in,monitor.out}
  case $way in
    nvme) nvme_up "$g"; return ;;
    vhost) read -ra options < <(MEM=128 vhost_options "$socket"); options[-1]+=,id=disk; options+=(-m 128) ;;
    kernel) options=(-m 320 -netdev "user,id=n" -device "virtio-net-pci,netdev=n,romfile=") ;;
    *)
      [ "$way" != node ] || socket=$(node_socket "$(host_of "$g")")
      options=(-m 16 -device "virtio-blk-pci,id=disk,drive=d" -S
        -drive "if=none,id=d,driver=nbd,server.type=unix,server.path=$socket,export=$(vdi_of "$g"),reconnect-delay=$reconnect_delay") ;;
  esac
  [ ! -e "initrd.$way" ] || options+=(-kernel "$RIG/vmlinuz" -initrd "initrd.$way" -append 'console=ttyS0 quiet no_timer_check')
  [ "$way" = kernel ] || [ -n "${server[$g]:-}" ] || server_start "$g" || return
  stdbuf -oL qemu-system-x86_64 -accel tcg -nodefaults -display none -serial stdio -monitor "pipe:$W/$g.monitor" "${options[@]}" "${@:2}" \
    <>"$W/$g.keys" >>"$W/$g.out" 2>&1 &
  track $!; process[$g]=$spawned
  spawn cat "$W/$g.monitor.out" >>"$W/$g.out"
}

guest_ready() {
  case $(way_of "$1") in
    nvme) wait_until 120 printed "$1" '^ok' ;;
    vhost) wait_until 300 printed "$1" READY ;;
    kernel)
      wait_until 300 printed "$1" READY || return
      type_in "$1" 'modprobe nbd; ip link set eth0 up; ip addr add 10.0.2.15/24 dev eth0; ip route add default via 10.0.2.2'
      server_start "$1"
      type_in "$1" 'until [ "$(cat /sys/block/nbd0/size)" -gt 0 ]; do sleep 1; done; echo ATTACHED'
      wait_until 300 printed "$1" ATTACHED ;;
    *) wait_until 60 printed "$1" '\(qemu\)' ;;
  esac
}

guest_down() {
  rest "$1"
  { kill -9 "${process[$1]}"; wait "${process[$1]}"; } 2>/dev/null
  server_end "$1" KILL
}

device_of() { [ "$(way_of "$1")" = vhost ] && echo /dev/vda || echo /dev/nbd0; }
dd_to() { echo "dd of=$(device_of "$1") bs=4k conv=sync,fsync oflag=direct status=none"; }

# keep_busy GUEST: it writes other blocks than the first, and prints "aio_write failed" for an error.
# An emulated guest is slow to start a program, so one dd writes many blocks.
keep_busy() {
  local lines='for i in $(seq 50); do read -t 0.2 <>/tmp/never; echo busy; done'
  case $(way_of "$1") in
    nvme) nvme_do "$1" churn ;;
    vhost | kernel) type_in "$1" "mkfifo /tmp/never; until [ -e /tmp/rest ]; do $lines | $(dd_to "$1") seek=9 || { echo aio_write failed; sleep 2; }; done </dev/null & busy=\$!" ;;
    *) while sleep 0.2; do monitor "$1" 'qemu-io d "aio_write 1M 64k"'; done & track $!; feeder[$1]=$spawned ;;
  esac
}
end_busy() {
  case $(way_of "$1") in
    nvme) nvme_do "$1" rest ;;
    vhost | kernel) run_in "$1" ': >/tmp/rest; wait $busy; rm /tmp/rest /tmp/never' ;;
    *) rest "$1" ;;
  esac
}
rest() { [ -z "${feeder[$1]:-}" ] || { kill "${feeder[$1]}"; wait "${feeder[$1]}"; } 2>/dev/null; feeder[$1]=; }

# put GUEST LETTER starts a write to the first block, and get GUEST a read of it.
put() {
  from_now "$1"
  case $(way_of "$1") in
    nvme) type_in "$1" "write $(printf %d "'$2")" ;;
    vhost | kernel) type_in "$1" "{ echo $2 | $(dd_to "$1") && echo 'at offset 0' || echo write failed; } &" ;;
    *) monitor "$1" "qemu-io d \"write -P $(printf %d "'$2") 0 4k\"" ;;
  esac
}
get() {
  from_now "$1"
  case $(way_of "$1") in
    nvme) type_in "$1" "check 0" ;;
    vhost | kernel) type_in "$1" "dd if=$(device_of "$1") of=/dev/null bs=4k count=1 iflag=direct status=none && echo 'at offset 0' || echo read failed" ;;
    *) monitor "$1" 'qemu-io d "read 0 4k"' ;;
  esac
}
written() { printed "$1" '^ok|at offset 0'; }
failed() { printed "$1" "(^|[^_])$2 failed|^error" | grep -av 'the block at'; } # failed GUEST write|read
begins_with() { [ "$(on 2 vdi read "$(vdi_of "$1")" 0 512 | head -c 1 | tr '\0' 0)" = "$2" ]; }

# has_written GUEST LETTER: the last put has succeeded, and no request has ever failed.
has_written() { wait_until 120 written "$1" && begins_with "$1" "$2" && silent 'write failed|^error' "$W/$1.out"; }

# locked GUEST: its present server has the lock.
locked() { on 3 vdi lock list | grep -w -- "$(vdi_of "$1")" | grep "${owner[$1]:+sheep-nbd ${owner[$1]} }"; }
unlocked() { on 2 vdi lock list -r >locks && ! grep -w -- "$(vdi_of "$1")" locks; }

# is_fenced GUEST LETTER: the last put fails, and so does a read. The VDI still begins with LETTER.
is_fenced() { wait_until 40 failed "$1" write && begins_with "$1" "$2" && get "$1" && wait_until 40 failed "$1" read; }
