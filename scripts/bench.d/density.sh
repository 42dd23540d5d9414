# Many attached disks of one tenant in a secure cluster. Each has a sheep-nbd of its own, and a
# guest that flushes one write a second. DISKS of the VDIS are attached. Each VDI has 31 snapshots.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with scripts/bench

# density_map VDIS creates the tenant, its VDIs and their snapshots.
density_map() {
  local i names=()
  must "tenant" on 1 tenant create pve
  (umask 077 && on 1 access create host --tenant pve >"$W/host.token" 2>/dev/null) || die "cannot create the tenant's user"
  for ((i = 1; i <= $1; i++)); do names+=("pve.vm$i"); done
  printf '%s\n' other "${names[@]}" | SHEEP_ADDRESS=$(addr 1) xargs -P 4 -I NAME sheep vdi create NAME 20G >/dev/null ||
    die "cannot create the VDIs"
  for i in {1..31}; do on 1 vdi snapshot -s "hour-$i" "${names[@]}" >/dev/null || die "cannot take snapshot $i"; done
}

# guests DISKS FIO-FLAG...: one guest for each disk.
guests() {
  local i each=()
  for ((i = 1; i <= $1; i++)); do each+=(--name="vm$i" --uri="nbd+unix:///?socket=$W/vm$i.sock"); done
  timeout 600 fio --output-format=json --output="$W/guests.json" --ioengine=nbd --group_reporting --thread --randrepeat=0 \
    --rw=randwrite --bs=4k --size=16M --fsync=1 "${@:2}" "${each[@]}" >&2
}
guests_longest_ms() { fio_result guests '[.write.clat_ns.max, .sync.lat_ns.max] | max / 1e6 | floor'; }

all_listen() { local i; for ((i = 1; i <= $1; i++)); do [ -S "$W/vm$i.sock" ] || return; done; }
all_locked() { [ "$(on 1 vdi lock list -r | wc -l)" -ge "$1" ]; }

# commands_us COUNT prints the CPU time of all servers for an unrelated command. It alternates
# between 2 s with two commands and as long without, and takes the median of COUNT differences,
# because background work comes in bursts.
commands_us() {
  local i marks took began
  for ((i = 0; i < $1; i++)); do
    marks=("$(cpu_us)") began=$EPOCHREALTIME
    for _ in 1 2; do
      on 1 vdi setattr other key "$RANDOM" >/dev/null || return
      sleep 1
    done
    took=$(awk -v a="$began" -v b="$EPOCHREALTIME" 'BEGIN { print b - a }')
    marks+=("$(cpu_us)")
    sleep "$took"
    echo $(((2 * marks[1] - marks[0] - $(cpu_us)) / 2))
  done | sort -n | sed -n "$((($1 + 1) / 2))p"
}

# interrupt_leader node_stop|node_kill DISKS FIGURE: while the guests write.
interrupt_leader() {
  local leader writers
  spawn guests "$2" --thinktime=1s --time_based --runtime=$((20 + $2 / 20))
  writers=$spawned
  must "all guests are attached" wait_until 60 all_locked "$2"
  sleep 3
  leader=$(raft_leader 1)
  must "the leader ends" "$1" "$leader"
  node_start "$leader" --secure
  must "no guest gets an error" wait "$writers"
  note "$3" "$(guests_longest_ms)"
  must "the cluster recovers" wait_until 120 healthy 1
}

scenario_density() {
  local i began alone count rest disks=${DISKS:-$(pick 20 200)} vdis=${VDIS:-$(pick 50 500)}
  [[ $disks$vdis =~ ^[0-9]+$ && $disks -ge 1 && $disks -le $vdis ]] ||
    die "DISKS and VDIS must be numbers, and DISKS from 1 to VDIS"
  count=$(pick 3 9)
  secure_up 3
  slow_scrub
  density_map "$vdis"
  alone=$(commands_us "$count") || die "cannot set an attribute"

  began=$(now_ms)
  for ((i = 1; i <= disks; i++)); do
    spawn sheep-nbd -a "$(addr $((i % 3 + 1)))" --token-file "$W/host.token" -t -k "$W/vm$i.sock" "pve.vm$i" 2>>"$W/sheep-nbd.log"
    servers+=("$spawned")
  done
  must "all listen" wait_until 120 all_listen "$disks"
  must "all write" guests "$disks" --number_ios=1
  note attach-all-ms $(($(now_ms) - began))

  rest=$((5 * count + 20 + disks / 20))
  spawn guests "$disks" --thinktime="$rest"s --time_based --runtime="$rest"
  must "all guests are attached" wait_until 60 all_locked "$disks"
  sleep 10
  i=$(commands_us "$count") || die "cannot set an attribute"
  note command-us-for-each-disk $(((i - alone) / disks))
  note largest-idle-mib "$(for i in "${servers[@]}"; do cat "/proc/$i/status"; done | awk '$1 == "RssAnon:" && $2 > most { most = $2 } END { printf "%.1f\n", most / 1024 }')"
  must "the idle guests end" wait "$spawned"

  interrupt_leader node_stop "$disks" longest-ms-leader-restarted
  interrupt_leader node_kill "$disks" longest-ms-leader-killed
}
