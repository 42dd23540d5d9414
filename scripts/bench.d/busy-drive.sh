# A guest tries to write 32 KiB at random 400 times a second, to drives that take 100 writes a
# second. Another VDI is read meanwhile.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with scripts/bench
declare -A baselines; baselines[busy-drive]=qemu-nbd

scenario_busy_drive() {
  local runtime n at_start=0
  cgroup_up io || die "busy-drive needs the controller io of cgroup v2, or blkio of v1"
  runtime=$(pick 35 120)
  is_sheep || runtime=5
  FORMAT_FLAGS='--pgs 64' serve 3 "$(pick 1G 4G)" -J size=4
  volume busy 4G
  volume quiet 16M
  must "fill" load quiet --rw=write --bs=1M --end_fsync=1
  ! is_sheep || at_start=$(outages)
  throttle_servers 100
  spawn load quiet --rw=randread --bs=4k --rate_iops=50 --time_based --runtime="$runtime"
  must "write" load busy --rw=randwrite --bs=32k --iodepth=16 --rate_iops=400 --runtime="$runtime"
  must "read" wait "$spawned"
  note writes-per-second "$(fio_rate busy)"
  note longest-ms "$(fio_longest_ms busy)"
  note longest-ms-of-other-vdi "$(fio_longest_ms quiet)"
  ! is_sheep || note outages $(($(outages) - at_start))
  throttle_servers 0
}

throttle_servers() {
  local n pid
  for n in "${!node_pid[@]}"; do must "throttle drive $n" drive_throttle "$n" "$1" "${node_pid[$n]}"; done
  for pid in "${servers[@]}"; do must "throttle the drive" drive_throttle 1 "$1" "$pid"; done
}
