# A tenant's writer of 4 KiB that flushes each write: alone, and beside another tenant that writes
# 4 KiB at depth 32 to one VDI, and to eight. That tenant overwrites 128 MiB in both cases, and the
# nodes serve all VDIs. So only its queues differ, not its processes or what checkpoints have to do.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with scripts/bench

# crowd VDIS FIO-FLAG...: the tenant acme uses so many VDIs.
crowd() {
  local i each=()
  for ((i = 1; i <= $1; i++)); do each+=(--name="vm$i" --uri="$(uri 1 "acme.vm$i")"); done
  timeout 1800 fio --output-format=json --output="$W/crowd.json" --ioengine=nbd --group_reporting --thread --randrepeat=0 \
    --size=$((128 / $1))M "${@:2}" "${each[@]}" >&2
}

scenario_tenants() {
  local turn name count rate=()
  local small=(--ioengine=nbd --uri="$(uri 2 bolt.db)" --rw=randwrite --bs=4k --fsync=1 --time_based --runtime="$seconds")
  secure_up 3
  for name in acme bolt; do must "tenant $name" on 1 tenant create "$name"; done
  volume bolt.db 16M
  for name in acme.vm{1..8}; do volume "$name" 128M; done
  for count in 1 8; do must "fill" crowd "$count" --rw=write --bs=1M --end_fsync=1; done
  must "fill" fio_job small --ioengine=nbd --uri="$(uri 2 bolt.db)" --rw=write --bs=1M --end_fsync=1
  must "write alone" fio_job small "${small[@]}"
  note writes-per-second-alone "$(fio_rate small)"
  must "the other tenant alone" crowd 8 --rw=randwrite --bs=4k --iodepth=32 --ramp_time=1 --time_based --runtime="$seconds"
  note crowd-of-8-alone "$(fio_rate crowd)"
  for ((turn = 0; turn < turns; turn++)); do
    for count in 1 8; do
      spawn crowd "$count" --rw=randwrite --bs=4k --iodepth=32 --time_based --runtime=$((seconds + 1))
      sleep 0.5
      must "write beside $count" fio_job small "${small[@]}"
      must "the other tenant" wait "$spawned"
      rate[count]=$(fio_rate small)
      note "writes-per-second-beside-$count" "${rate[count]}"
      note "crowd-of-$count" "$(fio_rate crowd)"
    done
    note beside-8-to-beside-1 "$(ratio "${rate[8]}" "${rate[1]}")"
  done
}
