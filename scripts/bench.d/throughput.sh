# The throughput jobs. All servers run at the same time and take short turns, in an order that is
# reversed each round. A ratio compares the turns of one round, since the machine's speed drifts.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with scripts/bench
declare -A uri_of=() pids_of=() dirs_of=()

fio_flags() {
  case $1 in
    coldread-*[km]) echo "--rw=randread --bs=${1#*-} --iodepth=8" ;;
    coldread-*|randread-*) echo "--rw=randread --bs=4k --iodepth=${1#*-}" ;;
    randwrite-*) echo "--rw=randwrite --bs=4k --iodepth=${1#*-}" ;;
    seqread-*)   echo "--rw=read --bs=${1#*-} --iodepth=8" ;;
    seqwrite-*)  echo "--rw=write --bs=${1#*-} --iodepth=8" ;;
    write-fsync) echo "--rw=randwrite --bs=4k --iodepth=1 --fsync=1" ;;
    write-fsync-32) echo "--rw=randwrite --bs=4k --iodepth=32 --fsync=32" ;;
    *) die "unknown job $1" ;;
  esac
}

# run_fio WHO FIO-FLAG...: leaves fio's report in $W/fio.json, and in $W/costs what was used meanwhile:
# µs of CPU time of the machine, and for the servers' processes µs of CPU time, context switches,
# system calls, bytes read and bytes written.
run_fio() {
  local pids io
  pids=$(for p in ${pids_of[$1]}; do echo "$p"; children "$p"; done | paste -sd,)
  local fio=(timeout $((seconds + 60)) fio --name=job --ioengine=nbd --uri="${uri_of[$1]}" --size="${data_mib}M"
    --randrepeat=0 --output-format=json --output="$W/fio.json" "${@:2}")
  if [ -n "${PROFILE_DIR:-}" ]; then
    [ "$1" = peer ] || { sleep 1 && "$repo/scripts/profile" --record "$1" "$pids"; } &
    "${fio[@]}" && wait $! && echo 0 0 0 0 0 0 >"$W/costs"
    return
  fi
  io=$(disk_bytes "$pids")
  # /proc/uptime has the time and the idle time, which is exact; the busy time in /proc/stat is sampled.
  # shellcheck disable=SC2016 # for the inner shell
  LC_ALL=C perf stat -x, -o "$W/perf" -e task-clock,context-switches,raw_syscalls:sys_enter -p "$pids" -- \
    bash -c 'now() { head -qn1 /proc/uptime /proc/stat; }; { now; "$@" >&2 && now; } >"$0"' "$W/machine" "${fio[@]}" \
    2>"$W/fio.err"
  [ "$(wc -l <"$W/machine")" = 4 ] || { cat "$W/fio.err" "$W/fio.json" >&2; return 1; }
  {
    awk -v cpus="$(getconf _NPROCESSORS_ONLN)" -v hz="$(getconf CLK_TCK)" '
      { busy += (NR <= 2 ? -1 : 1) * ($1 == "cpu" ? -($5 + $6) / hz : $1 * cpus) } END { printf "%.0f ", busy * 1e6 }' "$W/machine"
    { echo "$io"; disk_bytes "$pids"; cat "$W/perf"; } | awk -F, '
      NR == 1 { r = $1; w = $2 } NR == 2 { r = $1 - r; w = $2 - w }
      /task-clock/ { cpu = $1 * 1000 } /context-switches/ { switches = $1 } /sys_enter/ { calls = $1 }
      END { printf "%.0f %.0f %.0f %.0f %.0f\n", cpu, switches, calls, r, w }'
  } >"$W/costs"
}
disk_bytes() {
  local p
  for p in ${1//,/ }; do cat "/proc/$p/io"; done | awk '/^read_bytes/ { r += $2 } /^write_bytes/ { w += $2 } END { printf "%.0f,%.0f\n", r, w }'
}

# fio_start_us: the CPU time that fio needs to start and end, which is no cost of a request.
fio_start_us() {
  for _ in 1 2 3; do run_fio peer --rw=read --number_ios=1 && cut -d' ' -f1 "$W/costs"; done | sort -n | head -1
}

# turn JOB WHO: $W/WHO.turns gets a line: figure, p50, p99, max, and the costs of each request.
turn() {
  local io='read' flags=(--time_based --norandommap) requests figures
  case $1 in
    cold*) flags=(); NODE_DIRS=${dirs_of[$2]} drop_cache ;; # no block is read twice
    *read*) warm "${uri_of[$2]}" "$data_mib" || return 1 ;;
    *) io='write' flags+=(--end_fsync=1) ;;
  esac
  # shellcheck disable=SC2046 # words wanted
  run_fio "$2" $(fio_flags "$1") --runtime="$seconds" "${flags[@]}" || return 1
  # where every write is followed by a flush, the flush's time is the one that counts
  read -r requests figures < <(jq -r --arg io $io --arg job "$1" '
    .jobs[0] | .[$io] as $all | (if $job == "write-fsync" then .sync.lat_ns else $all.clat_ns end) as $time
    | [ $all.total_ios, (if $job | test("[km]$") then $all.bw_bytes / 1048576 else $all.iops end),
      ($time.percentile["50.000000"] // 0) / 1000, ($time.percentile["99.000000"] // 0) / 1000, $time.max / 1000 ]
    | map(floor) | join(" ")' <(sed -n '/^{/,$p' "$W/fio.json"))
  awk -v n="$requests" -v figures="$figures" -v start="$start_us" '
    { $1 -= start; printf "%s", figures; for (i = 1; i <= NF; i++) printf " %.1f", n ? $i / n : 0; print "" }' \
    "$W/costs" >>"$W/$2.turns"
}

# median WHO COLUMN...: the median of each of these columns of its turns
median() {
  local who=$1 column; shift
  for column; do awk -v c="$column" '{ print $c }' "$W/$who.turns" | sort -n | awk '{ l[NR] = $0 } END { print l[int((NR + 1) / 2)] }'; done | paste -sd' '
}

# paired WHO OTHER COLUMN: the median of the ratios of each round, and their quartiles.
paired() {
  paste <(cut -d' ' -f"$3" "$W/$1.turns") <(cut -d' ' -f"$3" "$W/$2.turns") | awk '{ print $2 ? $1 / $2 : 0 }' | sort -g |
    awk '{ r[NR] = $0 } END { q = int((NR + 3) / 4)
      printf "%.2f [%.2f..%.2f]\n", (r[int((NR + 1) / 2)] + r[int(NR / 2) + 1]) / 2, r[q], r[NR + 1 - q] }'
}

# compare LABEL JOB WHO OTHER prints a line, if both were measured.
compare() {
  [ -s "$W/$3.turns" ] && [ -s "$W/$4.turns" ] || return 0
  echo "$1 $2 $(median "$3" 1) $(median "$4" 1) $(paired "$3" "$4" 1) cpu $(paired "$3" "$4" 5)"
}

# These run a command with the nodes and addresses of another cluster, and for "before" with its programs.
as_before() { local -x NET=${NET:+${NET}b}; local SUBNET=$((SUBNET + 100)) NODE_DIRS=$NODE_DIRS-before PATH=$BEFORE_BIN:$PATH; "$@"; }
as_secure() { local SUBNET=$((SUBNET + 1)) NODE_DIRS=$NODE_DIRS-secure; SHEEP_KEY_FILE=$W/key "$@"; }

# offer WHO VDI [FLAG...]: creates a VDI in the cluster that was started last, and serves it by sheep-nbd.
# Each node has a zone of its own. So only node 1 counts as local, as it would on a hypervisor.
offer() {
  must "create" on 1 vdi create "$2" 4G "${@:3}"
  SHEEP_ZONE=1 spawn sheep-nbd -a "$(addr 1)" -t -k "$W/$1.sock" "$2" 2>"$W/$1.log"
  uri_of[$1]="nbd+unix:///$2?socket=$W/$1.sock" pids_of[$1]="${node_pid[*]} $spawned" dirs_of[$1]=$NODE_DIRS
  must "sheep-nbd listens" wait_until 30 test -S "$W/$1.sock"
}

# offer_secure PREFIX: a cluster with TLS, with a plain and an encrypted VDI.
offer_secure() {
  secure_up 3
  offer "$1secure" secure
  offer "$1encrypted" encrypted --encrypt
}

throughput_setup() {
  node_flags=([1]='--zone 1' [2]='--zone 2' [3]='--zone 3')
  dirs_of=([peer]=$W/peer.raw [ours]=$W/ours.raw)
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
      offer ours bench
      if [ -z "$sheep_nbd" ]; then
        must "create" on 1 vdi create socket 4G
        uri_of[socket]=$(uri 1 socket) pids_of[socket]=${node_pid[*]} dirs_of[socket]=$NODE_DIRS
      fi ;;
    *) die "no such stand-in: $STAND_IN" ;;
  esac
  [ -z "${STAND_IN:-}" ] || must "the stand-in listens" wait_until 5 test -S "$W/ours.sock"
  if [ -n "$before" ]; then
    as_before cluster_up 3
    as_before offer before bench
  fi
  if [ -n "$secure" ]; then
    (umask 077; head -c 32 /dev/urandom | base64 >"$W/key")
    as_secure offer_secure ''
    [ -z "$before" ] || as_before as_secure offer_secure before-
  fi
  for who in ours before socket secure before-secure encrypted before-encrypted peer; do
    [[ -n ${uri_of[$who]:-} && (-z $only || ,$only, == *,$who,*) ]] || continue
    servers+=("$who")
    must "fill $who" timeout 300 fio --name=fill --ioengine=nbd --uri="${uri_of[$who]}" --size="${data_mib}"M --rw=write --bs=1m --iodepth=8 \
      --end_fsync=1 --output-format=terse
  done
}

# throughput JOB...
throughput() {
  local NODE_DIRS=$W/nodes servers=() start_us job round i who
  throughput_setup
  start_us=$(fio_start_us)
  for job; do
    rm -f "$W"/*.turns
    for ((round = 0; round < turns; round++)); do
      for i in "${!servers[@]}"; do
        turn "$job" "${servers[round % 2 ? -1 - i : i]}" || { story_failed=1; continue 3; }
      done
    done
    compare bench "$job" ours peer
    compare before "$job" ours before
    compare socket "$job" socket ours
    for who in $secure; do
      compare "$who" "$job" "$who" ours
      compare "before-$who" "$job" "$who" "before-$who"
    done
    [ -n "$only" ] || echo "latency $job $(median ours 2 3 4) | $(median peer 2 3 4)"
    for who in "${servers[@]}"; do echo "cost $job $who $(median "$who" 6 7 8 9 10 5)"; done
    [ -z "$floor" ] || check_floor "$job"
  done
}

check_floor() {
  local least
  case $1 in randread-32) least=0.3 ;; randwrite-32) least=0.2 ;; *) return ;; esac
  below "$(paired ours peer 1 | cut -d' ' -f1)" $least >/dev/null || return 0
  echo "bench: $1 is below its floor of $least" >&2
  story_failed=1
}
