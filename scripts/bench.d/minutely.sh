# What minutely snapshots cost a guest. A loop of requests stands in for the rule, with the minute
# shortened to a second: it takes the same batches, and purges the oldest snapshots every five.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with scripts/bench

api() { curl -fs -o /dev/null -X "$1" "http://$(addr 1):7000/v1/$2" ${3:+-d "$3"}; }

# batch FIRST LAST takes snapshots of these VDIs in one command.
batch() { api POST snapshots "{\"vdis\":[$(seq -s, -f '"vm%g"' "$1" "$2")]}"; }

# The pause of a flushing writer while 100 VDIs get their snapshots, a batch each second.
scenario_minutely_pause() {
  local i turn writer=(--rw=randwrite --bs=4k --fsync=1 --rate_iops=500 --time_based --runtime=5)
  serve 3
  for i in {1..100}; do must "create" api POST vdis "{\"name\":\"vm$i\",\"size\":67108864}"; done
  must "fill" load vm1 --rw=write --bs=1M --end_fsync=1
  must "write alone" load vm1 "${writer[@]}"
  note longest-ms-alone "$(fio_longest_ms vm1)"
  for ((turn = 0; turn < turns; turn++)); do
    spawn load vm1 "${writer[@]}"
    for i in 1 33 65 97; do sleep 1; must "batch" batch $i $((i < 97 ? i + 31 : 100)); done
    must "writer" wait "$spawned"
    note longest-ms "$(fio_longest_ms vm1)"
  done
}

# every PERIOD COUNT takes so many snapshots of vm1, and keeps its newest five to nine. It deletes at
# the first of each five, so that the collector's work falls into the same turn.
every() {
  local i
  for ((i = 1; i <= $2; i++)); do
    sleep "$1" &
    batch 1 1 || return
    taken=$((taken + 1))
    if ((i % 5 == 1)); then
      api DELETE "vdis/vm1/snapshots/[$((taken - 9))-$((taken - 5))]?purge=1" >/dev/null || return
    fi
    wait $!
  done
}

# The rate of a writer of 4 KiB that flushes each write, with a snapshot in each of the PERIODS. A
# turn is extended to whole runs of five periods, and compared with the turns alone around it.
scenario_minutely_write() {
  local turn period count alone rate taken writer=(--rw=randwrite --bs=4k --fsync=1 --time_based)
  [[ ${PERIODS:=1} =~ ^[1-9][0-9]*(\ [1-9][0-9]*)*$ ]] || die "PERIODS must be whole seconds, such as '1 2 4'"
  serve 3
  volume vm1 64M
  must "fill" load vm1 --rw=write --bs=1M --end_fsync=1
  for ((taken = 0; taken < 9; taken++)); do must "snapshot" batch 1 1; done
  must "write alone" load vm1 "${writer[@]}" --runtime="$seconds"
  for ((turn = 0; turn < turns; turn++)); do
    for period in $PERIODS; do
      alone=$(fio_rate vm1) count=5
      while ((count * period < seconds)); do count=$((count + 5)); done
      spawn load vm1 "${writer[@]}" --runtime=$((count * period))
      must "snapshots" every "$period" $count
      must "writer" wait "$spawned"
      rate=$(fio_rate vm1)
      sleep 1 # the collector ends its work
      must "write alone" load vm1 "${writer[@]}" --runtime="$seconds"
      alone=$(((alone + $(fio_rate vm1)) / 2))
      note "every-${period}s-writes-per-second-alone" $alone
      note "every-${period}s-with-to-without" "$(ratio "$rate" $alone)"
    done
  done
}

# Reads of 4 KiB that miss the page cache. vm1 has its 150 blocks of each object in 150 layers, and
# vm2 has them in one. The first pass after the start also loads the tables.
scenario_minutely_read() {
  local i name pass objects rate=() cpu=()
  objects=$(pick 64 128)
  FORMAT_FLAGS='--pgs 64' serve 3
  slow_scrub
  for name in vm1 vm2; do volume $name $((objects * 4))M; done
  for i in {0..149}; do
    must "write" touch_objects "$(uri 1 vm1)" "$objects" -w -o $((i * 4096))
    must "snapshot" batch 1 1
  done
  must "write" replay vm2 write "$objects" 4096 "$(seq -s ' ' 0 149)"
  stop_nodes
  start_nodes
  for ((pass = 0; pass <= turns; pass++)); do
    for i in 2 1; do
      drop_cache
      cpu[i]=$(cpu_us)
      must "read" replay vm$i read "$objects" 4096 "$(seq -s ' ' 0 149)"
      rate[i]=$(fio_rate vm$i) cpu[i]=$(($(cpu_us) - cpu[i]))
    done
    name=$( ((pass)) && echo later || echo first)
    note "$name-reads-per-second-of-one-layer" "${rate[2]}"
    note "$name-reads-150-to-one" "$(ratio "${rate[1]}" "${rate[2]}")"
    note "$name-cpu-150-to-one" "$(ratio "${cpu[1]}" "${cpu[2]}")"
  done
}
