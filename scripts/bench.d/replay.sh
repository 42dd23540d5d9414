# One node on a drive of 10 ms gets a write to each of 6,000 objects within 20 s, and is killed before
# its checkpoint. A start lasts until a read is answered, with nothing of the drive in the cache.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with scripts/bench

scenario_replay() {
  local objects figure began
  objects=$(pick 1000 6000)
  serve 1 4G
  volume large $((objects * 4))M
  must "fill" touch_objects "$(uri 1 large)" "$objects" -w
  stop_nodes
  for figure in seconds-to-start seconds-to-start-after-kill; do
    must "delay the drive" drive_delay 1 10ms
    began=$(now_ms)
    node_start 1
    must "the node serves" wait_until 600 qemu-io -r -f raw -c 'read 0 4k' "$(uri 1 large)"
    note $figure "$(ratio $(($(now_ms) - began)) 1000)"
    [ $figure != seconds-to-start ] || must "write" replay large write "$objects" 4096 0 --rate_iops=300
    node_kill 1
  done
}
