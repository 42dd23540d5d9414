# A writer of 4 KiB that flushes each write: alone, and beside another VDI. That one writes 1 MiB at
# depth 8, or writes or reads 4 KiB at depth 32.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with scripts/bench
declare -A baselines; baselines[neighbour]="drive qemu-nbd"

scenario_neighbour() {
  local turn alone job small=(--rw=randwrite --bs=4k --fsync=1 --time_based --runtime="$seconds")
  serve 3
  volume small 64M
  volume bulk 512M
  must "fill" load small --rw=write --bs=1M --end_fsync=1
  must "fill" load bulk --rw=write --bs=1M --iodepth=8 --end_fsync=1
  for ((turn = 0; turn < turns; turn++)); do
    must "write alone" load small "${small[@]}"
    alone=$(fio_rate small)
    spawn load bulk --rw=write --bs=1M --iodepth=8 --time_based --runtime=$((seconds + 2)) --end_fsync=1
    sleep 1
    must "write beside the bulk writer" load small "${small[@]}"
    must "bulk writer" wait "$spawned"
    note writes-per-second-alone "$alone"
    note writes-per-second-beside "$(fio_rate small)"
    note beside-to-alone "$(ratio "$(fio_rate small)" "$alone")"
    note bulk-mib-per-second "$(fio_rate bulk)"
    for job in write read; do
      spawn load bulk --rw=rand$job --bs=4k --iodepth=32 --time_based --runtime=$((seconds + 2)) --end_fsync=1
      sleep 1
      must "write beside the deep VDI" load small "${small[@]}"
      must "deep VDI" wait "$spawned"
      note "beside-deep-${job}s-to-alone" "$(ratio "$(fio_rate small)" "$alone")"
      note "deep-${job}s-per-second" "$(fio_rate bulk)"
    done
  done
}
