# Three nodes on drives of 10 ms, each with a memory budget of 256 MiB (MEMORY). Node 1 has a million
# shards (SHARDS) in 16 folders. These are names of empty files, in groups that no pool has, so they
# load the node as a holder and not as a primary.
#
# A start lasts until node 1 answers a read of encoded data, with nothing of its drive in the cache.
# "unsummarized" is the first start after an upgrade, when the node lists all folders in the
# background. With --quick, its memory is watched for only a part of that.
#
# For the rebuild, node 1 loses its shards of a VDI with the code 2:1 (DATA_MIB). Once reads have
# noticed that, a guest reads and writes 4 KiB at depth 8 on another VDI. If shards-left is 0, the
# rebuild ended before the turn did, and the ratio is too good.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with scripts/bench

scenario_many_shards() {
  local n used shards=${SHARDS:-1000000} mib=${DATA_MIB:-$(pick 1024 4096)} FORMAT_FLAGS="--pgs 16"
  [ "$who" = ours ] || return 0
  # shellcheck disable=SC2004 # the array is associative: without $, the key would be "n"
  for n in 1 2 3; do node_flags[$n]="--memory ${MEMORY:-256M}"; done
  serve 3 $((2 * mib + shards / 256 + 4096))M
  note budget-mib "$(curl -s "http://$(addr 1):7000/metrics" |
    awk '/"memory_budget_bytes"/ { print $2 / 1048576 }')"
  slow_scrub
  volume guest 64M
  must "create coded" on 1 vdi create coded "${mib}M" -c 2:1
  must "fill guest" load guest --rw=write --bs=1m --iodepth=8 --end_fsync=1
  must "fill coded" load coded --rw=write --bs=1m --iodepth=8 --end_fsync=1 --refill_buffers
  coded_compact coded
  note peak-mib-encoding "$(node_mib VmHWM)"
  used=$(($(shards_data) + shards * 4096 * 99 / 100))
  stop_nodes
  must "add shards" shard_names "$(node_dir 1)/shards" "$shards"
  start_nodes
  must "node 1 counts them" wait_until 300 shards_counted "$used"
  sleep 2 # a folder that has only just been counted is listed again at the next start
  stop_nodes
  for n in 2 3; do
    must "delay drive $n" drive_delay "$n" 10ms
    node_start "$n"
  done
  shards_start seconds-to-start
  must "cluster is running again" wait_until 180 healthy 1
  note mib-after-start "$(node_mib VmRSS)"
  shards_rebuild "$mib"
  note peak-mib "$(node_mib VmHWM)"

  node_kill 1
  rm "$(node_dir 1)/epoch/shard-folders"
  shards_start seconds-to-start-unsummarized
  if [ -n "$quick" ]; then sleep 25; else
    n=$(now_ms)
    must "node 1 counts them" wait_until 1800 shards_counted "$used"
    note seconds-to-count-unsummarized $((($(now_ms) - n) / 1000))
  fi
  note peak-mib-unsummarized "$(node_mib VmHWM)"
}

# shard_names DIR COUNT: each name claims 4,000 bytes, so that the drive seems to have room for all.
shard_names() {
  python3 - "$@" <<'P'
import os, sys
for group in range(16):
    folder = '%s/00c8%04x' % (sys.argv[1], group)
    os.mkdir(folder)
    os.chdir(folder)
    for i in range(group, int(sys.argv[2]), 16):
        name = '%016x.37.%d.%d.4000.v1' % (0x123400000000 + i, 1000000 + i, i % 6)
        if i // 16 % 60000 == 0:
            open(name, 'w').close()
            first = name
        else:
            os.link(first, name)
P
}

# shards_data: what node 1 has counted. The file system's figure leaves the empty files out.
shards_data() { node_field 1 '[.self.disks[]?.data] | add'; }
shards_counted() { [ "$(shards_data)" -ge "$1" ]; }

# shards_start FIGURE
shards_start() {
  local began
  must "delay drive 1" drive_delay 1 10ms
  began=$(now_ms)
  node_start 1
  must "node 1 serves" wait_until 300 qemu-io -r -f raw -c 'read 0 4k' "$(uri 1 coded)"
  note "$1" "$(ratio $(($(now_ms) - began)) 1000)"
}

shards_of_coded() { find "$(node_dir 1)"/shards/0001* -name '*.v1' "$@"; }
shards_rebuilt() { [ "$(shards_of_coded | wc -l)" = "$1" ]; }

# shards_guest SECONDS
shards_guest() {
  must "read and write" load guest --rw=randrw --bs=4k --iodepth=8 --norandommap --time_based --runtime="$1"
}

# shards_rebuild MIB
shards_rebuild() {
  local turn half alone all=$(($1 / 4))
  shards_guest 3 # this loads the tables
  for ((turn = 0; turn < turns; turn++)); do
    shards_guest "$seconds"
    alone=$(fio_rate guest)
    note guest-alone "$alone"
    shards_of_coded -delete
    for half in 0 3M; do must "reads notice the loss" touch_objects "$(uri 2 coded)" "$all" -o $half; done
    shards_guest "$seconds"
    note shards-left $((all - $(shards_of_coded | wc -l)))
    note rebuild-ratio "$(ratio "$(fio_rate guest)" "$alone")"
    must "the rebuild ends" wait_until 600 shards_rebuilt "$all"
  done
}
