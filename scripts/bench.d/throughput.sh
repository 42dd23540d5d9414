# The throughput jobs: a small VDI that fits in the page cache. All servers run at the same time and
# take turns.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with scripts/bench
declare -A uri_of=() pids_of=()

fio_flags() {
  case $1 in
    randread-*)  echo "--rw=randread --bs=4k --iodepth=${1#*-}" ;;
    randwrite-*) echo "--rw=randwrite --bs=4k --iodepth=${1#*-}" ;;
    seqread-*)   echo "--rw=read --bs=${1#*-} --iodepth=8" ;;
    seqwrite-*)  echo "--rw=write --bs=${1#*-} --iodepth=8" ;;
    write-fsync) echo "--rw=randwrite --bs=4k --iodepth=1 --fsync=1" ;;
    write-fsync-32) echo "--rw=randwrite --bs=4k --iodepth=32 --fsync=32" ;;
    *) die "unknown job $1" ;;
  esac
}

# turn JOB WHO: one turn of a job. $W/WHO.turns gets a line: figure p50 p99 max, and what `costs` found for each request.
turn() {
  local io=write counting figures rate
  case $1 in *read*) io='read'; warm "${uri_of[$2]}" "$data_mib" || return 1 ;; esac
  costs "$2" & counting=$!
  # shellcheck disable=SC2046 # words wanted
  timeout $((seconds + ramp + 60)) fio --name="$1" --ioengine=nbd --uri="${uri_of[$2]}" --size="${data_mib}"M $(fio_flags "$1") \
    --runtime="$seconds" --ramp_time="$ramp" --time_based --randrepeat=0 --norandommap --output-format=json \
    >"$W/fio.json" 2>"$W/fio.err" || { cat "$W/fio.err" "$W/fio.json" >&2; wait $counting; return 1; }
  wait $counting || return 1
  # where every write is followed by a flush, the flush's time is the one that counts
  read -r rate figures < <(jq -r --arg io $io --arg job "$1" '
    .jobs[0] | .[$io] as $all | (if $job == "write-fsync" then .sync.lat_ns else $all.clat_ns end) as $time
    | [ $all.iops, (if $job | startswith("seq") then $all.bw_bytes / 1048576 else $all.iops end),
      ($time.percentile["50.000000"] // 0) / 1000, ($time.percentile["99.000000"] // 0) / 1000, $time.max / 1000 ]
    | map(floor) | join(" ")' <(sed -n '/^{/,$p' "$W/fio.json"))
  awk -v rate="$rate" -v figures="$figures" '{ printf "%s", figures; for (i = 1; i <= NF; i++) printf " %.1f", rate ? $i / rate : 0; print "" }' \
    "$W/costs" >>"$W/$2.turns"
}

# costs WHO: what its processes use in a second, from the end of the ramp to shortly before the end of the turn, into
# $W/costs: µs of CPU time, context switches, system calls, bytes read, bytes written.
costs() {
  local long=$((seconds - 1)) pids io
  pids=$(for p in ${pids_of[$1]}; do echo "$p"; children "$p"; done | paste -sd,)
  sleep "$ramp.5"
  if [ -n "${PROFILE_DIR:-}" ] && [ "$1" != peer ]; then : >"$W/costs"; "$repo/scripts/profile" --record "$1" "$pids"; return; fi
  io=$(disk_bytes "$pids")
  LC_ALL=C perf stat -x, -o "$W/perf" -e task-clock,context-switches,raw_syscalls:sys_enter -p "$pids" -- sleep $long || return 1
  { echo "$io"; disk_bytes "$pids"; cat "$W/perf"; } | awk -F, -v s=$long '
    NR == 1 { r = $1; w = $2 } NR == 2 { r = $1 - r; w = $2 - w }
    /task-clock/ { cpu = $1 * 1000 } /context-switches/ { switches = $1 } /sys_enter/ { calls = $1 }
    END { print cpu / s, switches / s, calls / s, r / s, w / s }' >"$W/costs"
}
disk_bytes() {
  local p
  for p in ${1//,/ }; do cat "/proc/$p/io"; done | awk '/^read_bytes/ { r += $2 } /^write_bytes/ { w += $2 } END { printf "%.0f,%.0f\n", r, w }'
}

# median WHO COLUMN...: the median of each of these columns of its turns
median() {
  local who=$1 column; shift
  for column; do awk -v c="$column" '{ print $c }' "$W/$who.turns" | sort -n | awk '{ l[NR] = $0 } END { print l[int((NR + 1) / 2)] }'; done | paste -sd' '
}

# as_before COMMAND...: with the program of $before, its nodes, and addresses beside ours
as_before() { local SUBNET=$((SUBNET + 100)) NODE_DIRS=$W/before PATH=$BEFORE_BIN:$PATH; "$@"; }
as_secure() { local SUBNET=$((SUBNET + 1)) NODE_DIRS=$W/secure; SHEEP_KEY_FILE=$W/key "$@"; }

# offer WHO VDI: notes how fio reaches a disk of the cluster that was started last, and who serves it.
offer() {
  uri_of[$1]=$(uri 1 "$2") pids_of[$1]=${node_pid[*]}
  [ -n "$sheep_nbd" ] || return 0
  spawn sheep-nbd -a "$(addr 1)" -t -k "$W/$1.sock" "$2" 2>"$W/$1.log"
  uri_of[$1]="nbd+unix:///$2?socket=$W/$1.sock" pids_of[$1]+=" $spawned"
  must "sheep-nbd listens" wait_until 30 test -S "$W/$1.sock"
}

throughput_setup() {
  if [ "${STAND_IN:-}" = nbd ]; then
    spawn nbdkit -f -U "$W/peer.sock" memory 4G
    uri_of[peer]="nbd+unix:///?socket=$W/peer.sock"
  else
    truncate -s 4G "$W/peer.raw"
    spawn qemu-nbd -f raw -x peer -k "$W/peer.sock" -t -e 8 --cache=writeback --discard=unmap "$W/peer.raw"
    uri_of[peer]="nbd+unix:///peer?socket=$W/peer.sock"
  fi
  pids_of[peer]=$spawned
  must "the peer listens" wait_until 5 test -S "$W/peer.sock"
  case ${STAND_IN:-} in
    nbdkit)
      truncate -s 4G "$W/ours.raw"; spawn nbdkit -f -U "$W/ours.sock" file "$W/ours.raw"
      uri_of[ours]="nbd+unix:///?socket=$W/ours.sock" pids_of[ours]=$spawned ;;
    nbd)
      (cd "$repo" && go build -o "$W/memserve" ./tests/tools/memserve) || exit 1
      spawn "$W/memserve" -unix "$W/ours.sock" ours=$((4 << 30)) 2>"$W/memserve.log"
      uri_of[ours]="nbd+unix:///ours?socket=$W/ours.sock" pids_of[ours]=$spawned ;;
    '')
      cluster_up 3
      must "create" on 1 vdi create bench 4G
      offer ours bench ;;
    *) die "no such stand-in: $STAND_IN" ;;
  esac
  [ -z "${STAND_IN:-}" ] || must "the stand-in listens" wait_until 5 test -S "$W/ours.sock"
  if [ -n "$before" ]; then
    as_before cluster_up 3
    must "create" as_before on 1 vdi create bench 4G
    as_before offer before bench
  fi
  if [ -n "$secure" ]; then
    (umask 077; head -c 32 /dev/urandom | base64 >"$W/key")
    as_secure secure_up 3
    must "create" as_secure on 1 vdi create secure 4G
    must "create" as_secure on 1 vdi create encrypted 4G --encrypt
    for who in $secure; do as_secure offer "$who" "$who"; done
  fi
  for who in "${!uri_of[@]}"; do
    must "fill $who" timeout 300 fio --name=fill --ioengine=nbd --uri="${uri_of[$who]}" --size="${data_mib}"M --rw=write --bs=1m --iodepth=8 \
      --end_fsync=1 --output-format=terse
  done
}

# throughput JOB...
throughput() {
  throughput_setup
  for job; do
    rm -f "$W"/*.turns
    for ((i = 0; i < turns; i++)); do
      for who in ours peer ${before:+before} $secure; do turn "$job" "$who" || { story_failed=1; continue 3; }; done
    done
    o=$(median ours 1) p=$(median peer 1); r=$(ratio "$o" "$p")
    echo "bench $job $o $p $r"
    [ -z "$before" ] || { b=$(median before 1); echo "before $job $o $b $(ratio "$o" "$b")"; }
    for who in $secure; do s=$(median "$who" 1); echo "$who $job $s $o $(ratio "$s" "$o")"; done
    echo "latency $job $(median ours 2 3 4) | $(median peer 2 3 4)"
    for who in ours peer ${before:+before} $secure; do echo "cost $job $who $(median "$who" 5 6 7 8 9)"; done
    if [ -n "$floor" ]; then
      case $job in
        randread-32) below "$r" 0.3 >/dev/null && { echo "bench: $job is below its floor of 0.3" >&2; story_failed=1; } ;;
        randwrite-32) below "$r" 0.2 >/dev/null && { echo "bench: $job is below its floor of 0.2" >&2; story_failed=1; } ;;
      esac
    fi
  done
}
