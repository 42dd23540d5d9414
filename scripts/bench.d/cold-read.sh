# Random reads of 4 KiB at depth 32 over 32 GiB worth of objects, of which the first 128 KiB exist.
# The tables are in memory, the data is not, and no block is read twice. The count of drive reads
# includes other programs that use the same drive. A node keeps the files open only if `ulimit -Hn`
# is three times the number of objects (OBJECTS); other reads cannot use the read queue.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with scripts/bench
declare -A baselines; baselines[cold-read]="drive qemu-nbd"

scenario_cold_read() {
  local objects pass cpu reads requests
  objects=${OBJECTS:-$(pick 8192 16384)}
  serve 3
  slow_scrub
  volume cold $((objects * 4))M
  must "fill" replay cold write "$objects" 131072 0
  stop_nodes
  start_nodes
  drop_cache
  must "first reads" replay cold read "$objects" 4096 31
  ! is_sheep || note first-reads-per-second "$(fio_rate cold)" # these load tables and open files
  must "second reads" replay cold read "$objects" 4096 30      # and these do so on secondaries
  for pass in 0 1 2; do
    drop_cache
    cpu=$(cpu_us) reads=$(drive_stat "$W" reads)
    must "read" replay cold read "$objects" 4096 "$(seq -s ' ' $pass 3 29)"
    cpu=$(($(cpu_us) - cpu)) reads=$(($(drive_stat "$W" reads) - reads)) requests=$(fio_requests cold)
    note reads-per-second "$(fio_rate cold)"
    [ "$who" = drive ] || note cpu-us-per-read "$(ratio $cpu "$requests")"
    note drive-reads-per-read "$(ratio $reads "$requests")"
  done
}
