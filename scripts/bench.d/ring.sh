# The jobs of --ring. tests/tools/ring plays a guest's driver, so the figures include what stands
# between a guest and NBD: qemu-storage-daemon, with QEMU's block layer and NBD client. All ways run
# at once and take short turns, like the throughput jobs.
# shellcheck shell=bash disable=SC2004,SC2034,SC2154 # it shares variables and associative arrays with scripts/bench

ring_jobs=(cold-1 cold-32 cold-128k cached-1 cached-32 write-1 write-32 write-flush mixed-32 sustained-32)
cached_mib=128
ring_fill=(-size $((4 << 20)) -depth 4)
sustained_seconds=${SUSTAINED_SECONDS:-40} # a store begins a checkpoint after 30 s at the latest
declare -A results_of=()

# ring_flags JOB prints the flags of the load generator.
ring_flags() {
  set -- "${1%@*}"
  case $1 in
    cold-128k) echo "-once -size 131072 -depth 8" ;;
    cold-[1-9]*) echo "-once -depth ${1#*-}" ;;
    cached-1m) echo "-size $((1 << 20)) -depth 8 -span $((cached_mib << 20))" ;;
    cached-[1-9]*) echo "-depth ${1#*-} -span $((cached_mib << 20))" ;;
    write-flush) echo "-reads 0 -flush" ;;
    write-128k) echo "-reads 0 -size 131072 -depth 8" ;;
    write-1m) echo "-reads 0 -size $((1 << 20)) -depth 8" ;;
    write-[1-9]*) echo "-reads 0 -depth ${1#*-}" ;;
    sustained-[1-9]*) echo "-reads 0 -depth ${1#*-} -time ${sustained_seconds}s" ;;
    flush-128k) echo "-reads 0 -flush -size 131072" ;;
    sustained-flush) echo "-reads 0 -flush -size 131072 -time ${sustained_seconds}s" ;;
    sustained-fresh) echo "-reads 0 -flush -size 131072 -time ${sustained_seconds}s -fresh" ;;
    fsync) echo "-reads 0 -fsync" ;;
    burst-[1-9]*) echo "-reads 0 -burst -depth ${1#*-}" ;;
    guests) ;;
    steady-*|started-*) large_flags "$1" ;;
    mixed-[1-9]*) echo "-reads 70 -depth ${1#*-}" ;;
    *) die "unknown job $1 for --ring" ;;
  esac
}

# The earlier release is measured by the same ways as ours.
wanted() { [[ ,${only:-qemu,vhost,direct}, == *,${1#before-},* ]]; }

# ring_cluster starts three nodes with $drives directories each, or the cluster with delays.
ring_cluster() {
  local n i
  if [ -n "$delayed" ]; then delayed_cluster; return; fi
  for n in 1 2 3; do
    node_flags[$n]="--zone $n" more_dirs[$n]=
    for ((i = 2; i <= drives; i++)); do
      mkdir -p "$(node_dir $n)-$i"
      more_dirs[$n]+=",$(node_dir $n)-$i"
    done
  done
  if [ -n "$secure" ]; then secure_up 3; else cluster_up 3; fi
  [ -z "$large" ] || must "slow the scrub down" large_scrub
}

# without_cachestat COMMAND... runs a command with a cluster that seems to be on Linux before 6.5.
without_cachestat() {
  local SUBNET=$((SUBNET + 1)) NODE_DIRS=$NODE_DIRS-blind
  mkdir -p "$W/blind"
  printf '#!/bin/sh\nexec "%s" "%s" "$@"\n' "$tools/nocachestat" "$SHEEP_BIN/sheep" >"$W/blind/sheep"
  chmod +x "$W/blind/sheep"
  PATH=$W/blind:$PATH "$@"
}

# ring_offer WHO FLAG...: a VDI of the cluster that was started last, at the socket $W/WHO.ring.
ring_offer() {
  wanted "$1" || return 0
  ring_attach 1 "$@"
  servers+=("$1")
}

# ring_attach HOST WHO FLAG...
ring_attach() {
  local who=$2 socket=$W/$2.sock
  [[ $* != *--vhost-user ]] || socket=$W/$who.ring
  must "create" on 1 vdi create ${encrypted:+--encrypt} "$who" "$((data_mib > 4096 ? data_mib : 4096))M"
  # shellcheck disable=SC2046 # words wanted
  SHEEP_ZONE=$1 spawn $(inside "$1") sheep-nbd -a "$(addr "$1")" -t "${@:3}" "$socket" "$who" 2>"$W/$who.log"
  pids_of[$who]="${node_pid[*]} $spawned" dirs_of[$who]=$NODE_DIRS
  must "sheep-nbd listens" wait_until 30 listens_on "$socket" "$spawned"
  [ "$socket" = "$W/$who.ring" ] || ring_qemu "$who" "driver=nbd,server.type=unix,server.path=$socket,export=$who"
  ring_connect "$who"
}

# ring_drive offers a plain file on the nodes' drive, as QEMU does for a guest without a cluster.
ring_drive() {
  mkdir "$W/drive" && truncate -s 4G "$W/drive/raw"
  ring_qemu drive "driver=file,filename=$W/drive/raw,cache.direct=on,aio=native"
  pids_of[drive]=$spawned dirs_of[drive]=$W/drive
  ring_connect drive
  servers+=(drive)
}

# ring_peer offers a plain file on that drive through qemu-nbd, with its default of the page cache.
ring_peer() {
  mkdir "$W/peer" && truncate -s 4G "$W/peer/raw"
  spawn qemu-nbd -f raw -x peer -t -k "$W/peer.sock" "$W/peer/raw"
  pids_of[peer]=$spawned dirs_of[peer]=$W/peer
  must "qemu-nbd listens" wait_until 30 listens_on "$W/peer.sock" "$spawned"
  ring_qemu peer "driver=nbd,server.type=unix,server.path=$W/peer.sock,export=peer"
  ring_connect peer
  servers+=(peer)
}

# ring_qemu WHO BLOCKDEV
ring_qemu() {
  spawn qemu-storage-daemon --blockdev "node-name=d,$2" \
    --export "type=vhost-user-blk,id=e,node-name=d,writable=on,addr.type=unix,addr.path=$W/$1.ring" 2>"$W/$1-qemu.log"
  must "QEMU listens" wait_until 30 listens_on "$W/$1.ring" "$spawned"
}

# ring_connect WHO starts the generator, and fills the disk. It stays connected: the opening of a VDI
# keeps the nodes busy for a moment.
ring_connect() {
  local results
  mkfifo "$W/$1.in" "$W/$1.out"
  "$tools/ring" -lines "$W/$1.ring" <>"$W/$1.in" >"$W/$1.out" &
  track $!
  exec {results}<"$W/$1.out"
  results_of[$1]=$results
  must "fill $1" ring_load "$1" -once -reads 0 "${ring_fill[@]}" -time 1h -calm 0s
}

# ring_load WHO FLAG... is ring_begin and ring_result.
ring_load() { ring_begin "$@" && ring_result "$1"; }
ring_begin() { echo "-span $((data_mib << 20)) -time ${seconds}s -calm ${CALM_SECONDS:-1}s ${*:2}" 1<>"$W/$1.in"; }
ring_result() {
  local result
  read -r -u "${results_of[$1]}" result && echo "$result"
}

# ring_turn JOB WHO
ring_turn() {
  case $1 in
    cold-*|mixed-*) ring_evict "${dirs_of[$2]}" ;;
    cached-*) ring_warm "$2" || return 1 ;;
    guests*) guests_turn "$2"; return ;;
    steady-*|started-*) large_turn "$@"; return ;;
  esac
  # shellcheck disable=SC2046 # words wanted
  ring_load "$2" $(ring_flags "$1") >>"$W/$2.turns"
}

# ring_evict DIRECTORY removes the objects of a cluster from the page cache.
ring_evict() { sync -f "$1" && "$tools/ring" -evict "$1"; }

# ring_warm WHO: requests of 1 MiB always take the page cache.
ring_warm() { ring_load "$1" -once -size $((1 << 20)) -depth 4 -span $((cached_mib << 20)) -time 1m -calm 0s >/dev/null; }

# busiest JOB WHO prints, for each program, the kind of goroutine that ran for longest.
busiest() {
  local rate pids=${pids_of[$2]// /,}
  [[ $1 != cold-* && $1 != mixed-* ]] || ring_evict "${dirs_of[$2]}"
  # shellcheck disable=SC2016 # for the inner shell
  read -r rate _ < <(perf record -q -B -N --no-bpf-event -o "$W/perf.data" -g -e cpu-clock -F 2000 -p "$pids" -- \
    sh -c 'echo "$1" 1<>"$0.in"; head -1 "$0.out"' "$W/$2" "-span $((data_mib << 20)) -time ${seconds}s $(ring_flags "$1") -once=false") || return 1
  perf script -i "$W/perf.data" --no-inline -F comm,pid,ip,sym | awk -v RS= -F'\n' -v job="$1" -v who="$2" -v n="$rate" -v s="$seconds" '
    $NF ~ /runtime\.goexit/ {
      split($1, process, " ")
      for (i = NF - 1; i > 2 && $i ~ /gowrap|WaitGroup/; i--);
      split($i, word, " "); sub(/.*\//, "", word[2])
      if (word[2] ~ /cryptOp|innerDone/) next # one for each request, so they are not serial
      if (++count[process[2], word[2]] > most[process[2]]) { most[process[2]]++; name[process[2]] = process[1] " " word[2] }
    }
    END { for (pid in most) printf "busiest %s %s %.1f %s\n", job, who, most[pid] * 500 / (n * s), name[pid] }' | sort -k4,4rn | awk '!seen[$5]++'
}

# ring JOB...
ring() {
  local NODE_DIRS=$W/nodes tools=${BENCH_TOOLS:-$W} servers=() job rounds round i who other
  [ -n "${BENCH_TOOLS:-}" ] || must "build the tools" go build -C "$repo" -o "$W/" ./tests/tools/{ring,nocachestat,slowlink,slowfile}
  if [ -n "$encrypted" ]; then
    local -x SHEEP_KEY_FILE=$W/key
    (umask 077; head -c 32 /dev/urandom | base64 >"$W/key")
    : "${only:=qemu,vhost}"
  fi
  ring_cluster
  ring_offer qemu -k
  ring_offer vhost --vhost-user
  ring_offer direct --log-level info --direct -k
  [[ $* != *guests* ]] || guests_attach vhost
  if wanted drive; then ring_drive; fi
  if wanted peer; then ring_peer; fi
  if [ -n "$before" ]; then
    as_before ring_cluster
    as_before ring_offer before-qemu -k
    if as_before sheep-nbd --help | grep -e --vhost-user >/dev/null; then
      as_before ring_offer before-vhost --vhost-user
      as_before ring_offer before-direct --direct -k
      [[ $* != *guests* ]] || as_before guests_attach before-vhost
    fi
  fi
  if wanted blind; then
    without_cachestat ring_cluster
    without_cachestat ring_offer blind --vhost-user
  fi
  local all=("${servers[@]}")
  for job; do
    rm -f "$W"/*.turns
    rounds=$turns servers=("${all[@]}")
    case $job in
      *sustained-*) rounds=${SUSTAINED_TURNS:-1} ;;
      guests*) servers=("${guest_sets[@]}") ;;
    esac
    [ -z "$delayed" ] || set_delays "${job#*@}"
    [ -z "$large" ] || large_prepare "$job"
    for ((round = 0; round < rounds; round++)); do
      for i in "${!servers[@]}"; do
        ring_turn "$job" "${servers[round % 2 ? -1 - i : i]}" || { story_failed=1; continue 3; }
      done
    done
    for who in "${servers[@]}"; do
      for other in "before-$who" before-qemu qemu; do [ ! -s "$W/$other.turns" ] || break; done
      case $who in
        before-*|drive|peer|"$other") ;;
        blind) compare blind "$job" blind vhost ;;
        *) compare "$who" "$job" "$who" "$other"
           [[ $job != guests* || ! -s $W/$other.turns ]] || echo "mean $job $who $(paired "$who" "$other" 6)" ;;
      esac
      echo "latency $job $who $(median "$who" 2 3 4 5 6 7 1)"
      [[ $job != *sustained-* ]] || echo "slowest $job $who $(median "$who" 8)"
      [ -z "$goroutines" ] || busiest "$job" "$who"
    done
  done
  ! grep -hs 'serves its clients itself' "$W"/*direct.log || story_failed=1
}
