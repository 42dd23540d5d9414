# shellcheck shell=bash disable=SC2154,SC2034,SC2016 # lib.sh has the variables; some words are for the guest
# The same few operations on a guest, for every way of attaching. A guest is called WAY-LOAD-NUMBER,
# and so is its VDI. The target of a migration has ".2" after that. Guests run on node 1's host, and
# targets on node 2's.
#
#   plain, direct, node   QEMU's NBD client, driven through the monitor
#   vhost                 Linux with a vhost-user disk
#   kernel                Linux that runs sheep-nbd -c /dev/nbd0
#   nvme                  tests/tools/nvmehost
declare -A process=() server=() feeder=() mark=()
reconnect_delay=20

way_of() { echo "${1%%-*}"; }
vdi_of() { echo "${1%.2}"; }
host_of() { [[ $1 == *.2 ]] && echo 2 || echo 1; }
type_in() { echo "$2" 1<>"$W/$1.keys"; }
monitor() { echo "$2" 1<>"$W/$1.monitor.in"; }
printed() { tail -c +"$((${mark[$1]:-0} + 1))" "$W/$1.out" | grep -aE -- "$2"; } # since the last put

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

# server_start GUEST starts its sheep-nbd, if it has one.
server_start() {
  local how nodes; nodes=$(addr 1),$(addr 2),$(addr 3)
  case $(way_of "$1") in
    plain) how=(-t -k) ;;
    direct) how=(--direct -t -k) ;;
    vhost) how=(--vhost-user) ;;
    kernel) type_in "$1" "/sheep-nbd -a $nodes -c /dev/nbd0 --keep-device $1 </dev/null 2>>/tmp/log & server=\$!"; return ;;
    *) return 0 ;;
  esac
  spawn sheep-nbd -a "$nodes" --zone "$(host_of "$1")" "${how[@]}" "$W/$1.sock" "$(vdi_of "$1")" >>"$W/$1.nbd.log" 2>&1
  server[$1]=$spawned
  wait_until 60 listens_on "$W/$1.sock" "$spawned"
}

server_end() { # server_end GUEST SIGNAL
  [ "$(way_of "$1")" != kernel ] || type_in "$1" "kill -$2 \$server; wait \$server"
  [ -z "${server[$1]:-}" ] || { kill -"$2" "${server[$1]}"; wait "${server[$1]}"; } 2>/dev/null
  server[$1]=
}

# guest_up GUEST [QEMU-OPTION...] does not wait for it.
guest_up() {
  local g=$1 way options socket=$W/$1.sock
  way=$(way_of "$g")
  mkfifo "$W/$g".{keys,monitor.in,monitor.out}
  case $way in
    nvme)
      wait_until 60 on 2 nvme grant --no-auth "$g" "$(nqn "$g")" || return
      "$W/nvmehost" "$(nqn "$g")" "$(portal 1)" <>"$W/$g.keys" >>"$W/$g.out" 2>&1 &
      track $!; process[$g]=$spawned
      return ;;
    vhost) read -ra options < <(MEM=128 vhost_options "$socket"); options+=(-m 128) ;;
    kernel) options=(-m 320 -netdev "user,id=n" -device "virtio-net-pci,netdev=n,romfile=") ;;
    *)
      [ "$way" != node ] || socket=$(node_socket "$(host_of "$g")")
      options=(-m 16 -device "virtio-blk-pci,drive=d" -S
        -drive "if=none,id=d,driver=nbd,server.type=unix,server.path=$socket,export=$(vdi_of "$g"),reconnect-delay=$reconnect_delay") ;;
  esac
  [ ! -e "initrd.$way" ] || options+=(-kernel "$RIG/vmlinuz" -initrd "initrd.$way" -append 'console=ttyS0 quiet no_timer_check')
  [ "$way" = kernel ] || server_start "$g" || return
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

dd_to() { echo "dd of=/dev/$([ "$(way_of "$1")" = vhost ] && echo vda || echo nbd0) bs=4k conv=sync,fsync oflag=direct status=none"; }

# keep_busy GUEST: it writes other blocks than the first, and prints "write failed" for an error.
keep_busy() {
  case $(way_of "$1") in
    nvme) mark[$1]=$(stat -c %s "$W/$1.out"); type_in "$1" churn; wait_until 60 printed "$1" '^ok' ;;
    vhost | kernel) type_in "$1" "while usleep 100000; do echo busy | $(dd_to "$1") seek=9 || { echo write failed; sleep 2; }; done </dev/null &" ;;
    *) while sleep 0.2; do monitor "$1" 'qemu-io d "aio_write 1M 64k"'; done & track $!; feeder[$1]=$spawned ;;
  esac
}
rest() { [ -z "${feeder[$1]:-}" ] || { kill "${feeder[$1]}"; wait "${feeder[$1]}"; } 2>/dev/null; feeder[$1]=; }

# put GUEST LETTER starts a write to the first block.
put() {
  mark[$1]=$(stat -c %s "$W/$1.out")
  case $(way_of "$1") in
    nvme) type_in "$1" "write $(printf %d "'$2")" ;;
    vhost | kernel) type_in "$1" "{ echo $2 | $(dd_to "$1") && echo 'at offset 0' || echo write failed; } &" ;;
    *) monitor "$1" "qemu-io d \"aio_write -P $(printf %d "'$2") 0 4k\"" ;;
  esac
}
written() { printed "$1" '^ok|at offset 0'; }
begins_with() { [ "$(on 2 vdi read "$(vdi_of "$1")" 0 512 | head -c 1 | tr '\0' 0)" = "$2" ]; }

# has_written GUEST LETTER: the last put has succeeded, and no request has ever failed.
has_written() { wait_until 120 written "$1" && begins_with "$1" "$2" && ! grep -aE 'write failed|^error' "$W/$1.out"; }
