# Random writes of 4 KiB over 256 GiB, on one node on which all 65,536 objects (OBJECTS) exist. The
# count of bytes includes the file system's own, and the checkpoint at the node's stop.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with scripts/bench

scenario_amplification() {
  local objects=${OBJECTS:-65536} writes written
  writes=$(pick 20000 400000)
  serve 1 16G
  slow_scrub
  volume wide $((objects * 4))M
  must "fill" touch_objects "$(uri 1 wide)" "$objects" -w
  stop_nodes
  start_nodes
  sync -f "$(node_dir 1)"
  written=$(drive_stat "$(node_dir 1)" written)
  must "write" load wide --rw=randwrite --bs=4k --iodepth=32 --norandommap --io_size=$((writes * 4))k --end_fsync=1
  stop_nodes
  sync -f "$(node_dir 1)"
  written=$(($(drive_stat "$(node_dir 1)" written) - written))
  note drive-bytes-per-byte "$(ratio $written $((writes * 4096)))"
  note writes-per-second "$(fio_rate wide)"
}
