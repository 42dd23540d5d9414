# The jobs of --ring on a VDI of a real size. Requests go to the first block of each object. Each
# turn has objects of its own, so that it gains nothing from earlier turns. Before the first turn of
# a state, the nodes' files leave the page cache, which could not hold a full disk of this size.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with scripts/bench

large_jobs=(steady-{read,write}-{1,32} steady-sustained-32 started-{read,write}-{1,32})
object_bytes=$((4 << 20))
large_state='' large_number=0

# large_setup checks the jobs, and sets the defaults.
large_setup() {
  local job
  for job in "${jobs[@]}"; do large_flags "$job" >/dev/null; done
  large=${OBJECTS:-$(pick 2000 100000)} only=${only:-vhost}
  [[ $only == @(qemu|vhost|direct) ]] || die "a large VDI is measured by one way: --only=qemu, vhost or direct"
  DATA_MIB=$((4 * large))
  [ -n "${FULL:-}" ] || ring_fill=(-stride "$object_bytes" -depth 32)
}

large_flags() {
  case $1 in
    steady-read-[1-9]*|started-read-[1-9]*) echo "-once -depth ${1##*-}" ;;
    steady-write-[1-9]*|started-write-[1-9]*) echo "-once -reads 0 -depth ${1##*-}" ;;
    steady-sustained-[1-9]*) echo "-reads 0 -depth ${1##*-} -time ${sustained_seconds}s -from 0 -span $((data_mib << 20))" ;;
    *) die "$1 is no job for a large VDI: see --help" ;;
  esac
}

# A scrub would pass sparse objects far more quickly than full ones, and load their tables.
large_scrub() { on 1 cluster set scrub-floor 1K && on 1 cluster set scrub-speed 1K; }

# large_prepare JOB brings the clusters into the job's state.
large_prepare() {
  local who
  large_number=$((large_number + 1))
  [ "$large_state" != "${1%%-*}" ] || return 0
  large_state=${1%%-*} large_number=0
  for who in "${servers[@]}"; do
    case $large_state,$who in
      steady,*) ring_begin "$who" -stride "$object_bytes" -reads 70 -pause 2ms -time "${STEADY_SECONDS:-$(pick 2 300)}s" ;;
      *,before-*) as_before large_restart "$who" ;;
      *) large_restart "$who" ;;
    esac
  done
  for who in "${servers[@]}"; do
    [ "$large_state" != steady ] || must "the steady load of $who" ring_result "$who"
    ring_evict "${dirs_of[$who]}"
  done
}

# large_restart WHO
large_restart() {
  local n pids
  read -ra pids <<<"${pids_of[$1]}"
  must "cluster shutdown" on 1 cluster shutdown
  for n in 0 1 2; do must "the nodes stop" wait_until 300 gone "${pids[n]}"; done
  for n in 1 2 3; do node_start $n; done
  pids_of[$1]="${node_pid[*]} ${pids[3]}"
  must "cluster is running again" wait_until 300 healthy 1
}

# large_turn JOB WHO
large_turn() {
  local objects
  objects=$((large / turns / $(printf '%s\n' "${jobs[@]}" | grep -c "^$large_state-")))
  # shellcheck disable=SC2046 # words wanted
  ring_load "$2" -stride "$object_bytes" -span $((objects * object_bytes)) \
    -from $(((large_number * turns + round) * objects * object_bytes)) $(large_flags "$1") >>"$W/$2.turns"
}
