# What a mirror costs. The primary site has three nodes.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with scripts/bench

# A set of 10,000 objects in which one block changes, and the same set while it is idle. CPU time is
# that of both sites' nodes and of `sheep mirror run`, for a round and the 3 s after it in which the
# old snapshot is freed. The standby is one node.
scenario_mirror_round() {
  local objects turn commands
  objects=$(pick 2000 10000)
  serve 3
  slow_scrub
  JOIN=$(addr 4) node_start 4
  must "node 4 answers" wait_until 60 node_answers 4
  must "format the standby" on 4 cluster format --copies 1
  must "the standby is running" wait_until 60 healthy 4
  must "slow its scrub down" on 4 cluster set scrub-speed 1M
  volume db $((objects * 4))M
  must "fill" touch_objects "$(uri 1 db)" "$objects" -w
  must "make a set" on 1 vdi set db mirror=shop
  CLI_LIMIT=1800 must "first copy" mirror_once
  sync -f "$W"
  sleep "$(pick 20 60)" # the nodes' checkpoints of the fill
  for ((turn = 0; turn < turns + 4; turn++)); do
    must "write" qemu-io -f raw -c "write -P $((turn + 1)) $((turn * 400))M 4k" "$(uri 1 db)"
    commands=$(raft_commands)
    note round-cpu-ms "$(mirror_cpu_ms mirror_once)"
    grep -q ' updated ' "$W/mirror.out" || result FAIL "a round"
    note round-raft-commands $(($(raft_commands) - commands))
  done
  sleep 5
  note no-round-cpu-ms "$(mirror_cpu_ms true)"
  commands=$(raft_commands)
  note idle-cpu-ms "$(mirror_cpu_ms mirror_once)"
  grep -q ' idle ' "$W/mirror.out" || result FAIL "an idle set"
  note idle-raft-commands $(($(raft_commands) - commands))
}

mirror_once() { on 4 mirror run -r "sheep://$(addr 1)" >"$W/mirror.out" 2>>"$W/mirror.log"; }

# mirror_cpu_ms COMMAND: the CPU time of the command and of all nodes, until 3 s after it.
mirror_cpu_ms() {
  local before own TIMEFORMAT='%3U %3S'
  before=$(cpu_us)
  own=$({ time "$1"; } 2>&1 | awk '{ printf "%.0f", ($1 + $2) * 1000 }')
  sleep 3
  echo $((($(cpu_us) - before) / 1000 + own))
}

# raft_commands: the sum of both sites' map indexes.
raft_commands() {
  local n
  for n in 1 4; do curl -fsS "http://$(addr $n):7000/v1/map" | tail -c +2; done | jq -s 'map(.index) | add'
}

# A guest's 4 KiB random writes at depths 1 and 32, alone and with a round every 5 s. The standby is
# curl, which drops the streams: a real one would take the guest's processors and its drive.
scenario_mirror_guest() {
  local turn depth alone guest took
  serve 3
  slow_scrub
  volume db "$(pick 256 1024)M"
  must "fill" load db --rw=write --bs=1M --end_fsync=1
  must "make a set" on 1 vdi set db mirror=shop
  echo '{}' >"$W/offer.json"
  for ((turn = 0; turn < turns; turn++)); do
    for depth in 1 32; do
      guest=(--rw=randwrite --bs=4k --iodepth="$depth" --time_based --runtime=$((seconds < 11 ? 11 : seconds)))
      must "write alone" load db "${guest[@]}"
      alone=$(fio_rate db)
      must "catch up" mirror_pull
      sleep 5 # the old snapshot is freed
      took=2500 # so that the rounds fall evenly into the time
      spawn load db "${guest[@]}"
      while sleep "$(awk -v s="$took" 'BEGIN { print (s < 5000 ? 5 - s / 1000 : 0) }')" && ! gone "$spawned"; do
        must "round" mirror_pull
        note "depth-$depth-round-ms" "$took"
      done
      must "write beside the rounds" wait "$spawned"
      note "depth-$depth-writes-per-second-alone" "$alone"
      note "depth-$depth-writes-per-second-mirrored" "$(fio_rate db)"
      note "depth-$depth-mirrored-to-alone" "$(ratio "$(fio_rate db)" "$alone")"
      note "depth-$depth-longest-write-ms" "$(fio_longest_ms db)"
      must "catch up" mirror_pull
      sleep 5
    done
  done
}

# mirror_pull: the requests of one round, from a standby that has the one before. It sets $took.
mirror_pull() {
  local api began origin base round
  api=http://$(addr 1):7000/v1/pull/shop began=$(now_ms)
  jq -c '{peer: "curl", standby: {name: "shop", role: "standby", round: (.set.round // "")},
          copies: [.vdis[]? | {id, origins: [.head.origin]}]}' "$W/offer.json" >"$W/request.json" &&
    curl -fsS -d "@$W/request.json" -o "$W/offer.json" "$api/offer" || return 1
  read -r round origin base < <(jq -r '[.set.round, .vdis[0].head.origin, .vdis[0].head.base] | join(" ")' "$W/offer.json")
  curl -fsS -o /dev/null -G --data-urlencode "origin=$origin" ${base:+--data-urlencode "base=$base"} "$api/stream" &&
    curl -fsS -o /dev/null -d "{\"peer\": \"curl\", \"round\": \"$round\"}" "$api/confirm" || return 1
  took=$(($(now_ms) - began))
}
