# Writes of 4 KiB at depth 32, each to another of 8,192 objects, after a restart. Every request to a
# drive takes 5 ms.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with scripts/bench
declare -A baselines; baselines[cold-write]=drive

scenario_cold_write() {
  local objects=8192 n reads
  serve 3 8G
  slow_scrub
  volume cold $((objects * 4))M
  must "fill" replay cold write $objects 4096 0
  stop_nodes
  for n in "${!drive_device[@]}"; do must "delay drive $n" drive_delay "$n" 5ms; done
  start_nodes
  reads=$(drive_stat "$(node_dir 1)" reads)
  must "write" replay cold write $objects 4096 0 --runtime="$(pick 10 60)"
  reads=$(($(drive_stat "$(node_dir 1)" reads) - reads))
  note writes-per-second "$(fio_rate cold)"
  note longest-ms "$(fio_longest_ms cold)"
  note drive-reads-per-write-and-copy "$(ratio $reads "$(fio_requests cold)")"
}
