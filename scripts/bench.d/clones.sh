# Two images on one node, with 2 and with 300 clones. Each clone has written 4 KiB into every object.
# After a restart one clone of each image is read twice and then written. Bytes are those that the
# node reads from files and sockets, cached or not.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with scripts/bench

scenario_clones() {
  local objects count i step
  objects=$(pick 128 256)
  FORMAT_FLAGS='--pgs 64' serve 1
  slow_scrub
  for count in 2 300; do
    volume "image$count" $((objects * 4))M
    must "fill" touch_objects "$(uri 1 "image$count")" "$objects" -w
    must "snapshot" on 1 vdi snapshot -s gold "image$count"
    for ((i = 1; i <= count; i++)); do
      must "clone" on 1 vdi clone -s gold "image$count" "clone$count-$i"
      must "write to the clone" touch_objects "$(uri 1 "clone$count-$i")" "$objects" -w
    done
  done
  stop_nodes
  start_nodes
  drop_cache
  sleep 3 # the work of the start ends
  for step in first-read second-read write; do compare_clones $step "$objects"; done
  note memory-mib "$(node_mib VmRSS)"
}

# compare_clones STEP OBJECTS
compare_clones() {
  local count flag='' cpu=() bytes=()
  [ "$1" != write ] || flag=-w
  for count in 2 300; do
    cpu[count]=$(cpu_us) bytes[count]=$(node_io rchar)
    must "$1" touch_objects "$(uri 1 "clone$count-2")" "$2" $flag
    cpu[count]=$((($(cpu_us) - cpu[count]) / $2)) bytes[count]=$((($(node_io rchar) - bytes[count]) / $2))
    note "$1-cpu-us-of-$count" "${cpu[count]}"
    note "$1-bytes-of-$count" "${bytes[count]}"
  done
  note "$1-cpu-300-to-2" "$(ratio "${cpu[300]}" "${cpu[2]}")"
  note "$1-bytes-300-to-2" "$(ratio "${bytes[300]}" "${bytes[2]}")"
}
