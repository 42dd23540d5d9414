# The cluster of the jobs JOB@TRIP/SYNC: five secure nodes in network namespaces. tests/tools/slowlink
# delays their packets. Each has a drive of 1 GiB in memory, of which only the sync takes time, so
# that a checkpoint begins after 64 MiB. The relay and the drives cost CPU time, too.
# shellcheck shell=bash disable=SC2004,SC2034,SC2154 # it shares variables and associative arrays with scripts/bench

delayed_nodes=5
delayed_nets=()

# set_delays TRIP/SYNC, in milliseconds. The relay reads its file every 50 ms.
set_delays() { echo "${1%/*}ms" >"$W/trip"; echo "${1#*/}ms" >"$W/sync"; sleep 0.1; }

delayed_cluster() {
  local n host drive
  if [ ${#delayed_nets[@]} = 0 ]; then
    [ "$(id -u)" = 0 ] || die "jobs with delays need root"
    export NET=sd$$
    DRIVE_IMAGES=$(mktemp -d /dev/shm/bench.XXXXXX) || exit 1
    [ "$tools" = "$W" ] || cp "$tools/slowfile" "$W"
    set_delays 0/0
  fi
  delayed_nets+=("$NET")
  must "network namespaces" "$rig_src/netns-up" $delayed_nodes
  spawn ip netns exec "${NET}sw" "$tools/slowlink" $delayed_nodes "$W/trip"
  must "the relay starts" wait_until 30 ip -n "${NET}sw" link show slow$delayed_nodes
  mkdir -p "$NODE_DIRS"
  for n in $(seq $delayed_nodes); do
    host=${NET}h$n drive=$NET-$n node_flags[$n]="--zone $n"
    must "link $n" ip -n "${NET}sw" link set "slow$n" netns "$host"
    must "address $n" ip -n "$host" -batch - <<<"link delete eth0
      address add $(addr "$n")/24 dev slow$n
      link set slow$n mtu 65000 up"
    NODE_DIRS='' must "drive $n" drive_up "$drive" 1G -E lazy_itable_init=0
    NODE_DIRS='' must "its delay" drive_delay "$drive" 0s -cache "$W/sync"
    ln -s "$(NODE_DIRS='' node_dir "$drive")" "$(node_dir "$n")"
  done
  secure_up $delayed_nodes
  CLI_LIMIT=120 must "the groups are in place" on 1 node recovery --wait
}

delays_down() {
  local net
  [ ${#delayed_nets[@]} -gt 0 ] || return 0
  for net in "${delayed_nets[@]}"; do NET=$net net_down; done
  NODE_DIRS='' drives_down
  rmdir "$DRIVE_IMAGES"
}

# The job "guests". Each has a disk of its own, which it attaches by --vhost-user.
guest_jobs=(write-flush write-flush fsync flush-128k)
guest_count=16 guest_mib=8 guest_pause=80ms
guest_sets=()

# guests_attach WHO spreads them over the hosts of the cluster that was started last.
guests_attach() {
  local i data_mib=$guest_mib
  for ((i = 0; i < guest_count; i++)); do ring_attach $((i % (delayed ? delayed_nodes : 3) + 1)) "$1-$i" --vhost-user; done
  guest_sets+=("$1")
}

# guests_turn WHO notes the sum of their rates, and the means or maxima of their other figures.
guests_turn() {
  local i data_mib=$guest_mib
  for ((i = 0; i < guest_count; i++)); do
    # shellcheck disable=SC2046 # words wanted
    ring_begin "$1-$i" $(ring_flags "${guest_jobs[i % ${#guest_jobs[@]}]}") -pause $guest_pause -calm 0s
  done
  for ((i = 0; i < guest_count; i++)); do ring_result "$1-$i"; done | awk -v count=$guest_count '
    { rate += $1; p50 += $1 * $2; mean += $1 * $6; cpu += $1 * $5 / count; stolen += $7 / count }
    $3 > p99 { p99 = $3 } $4 > max { max = $4 }
    END { if (NR != count) exit 1; printf "%.1f %.0f %d %d %.1f %.0f %.0f\n", rate, p50 / rate, p99, max, cpu / rate, mean / rate, stolen }' >>"$W/$1.turns"
}
