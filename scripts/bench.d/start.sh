# One node with 250,000 objects (OBJECTS) and a memory budget of 256 MiB (MEMORY), if its program
# has that option. A start lasts until a read is answered, with nothing of the drive in the cache.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with scripts/bench

scenario_start() {
  local objects=${OBJECTS:-250000}
  ! sheep daemon --help | grep -q -- --memory || node_flags[1]="--memory ${MEMORY:-256M}"
  serve 1 $((objects / 16 + 2048))M
  volume large $((objects * 4))M
  must "fill" touch_objects "$(uri 1 large)" "$objects" -w
  note peak-mib-while-filled "$(node_mib VmHWM)"
  stop_nodes
  timed_start seconds-to-start
  note mib-after-start "$(node_mib VmRSS)"
  must "read and write" load large --rw=randrw --bs=4k --iodepth=32 --norandommap --time_based --runtime="$(pick 15 120)"
  note requests-per-second "$(fio_rate large)"
  note peak-mib-under-load "$(node_mib VmHWM)"
  node_kill 1
  timed_start seconds-to-start-after-kill
  note peak-mib-after-kill "$(node_mib VmHWM)"
}

# timed_start FIGURE
timed_start() {
  local began
  must "remount" drive_remount 1
  began=$(now_ms)
  node_start 1
  must "the node serves" wait_until 300 qemu-io -r -f raw -c 'read 0 4k' "$(uri 1 large)"
  note "$1" "$(ratio $(($(now_ms) - began)) 1000)"
}
