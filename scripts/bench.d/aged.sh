# A full VDI on one node is read through from a cold cache: fresh, and after a tenth was overwritten
# in pieces of 4 KiB. The second read is repeated until the background work has brought requests and
# space near to the fresh figures, or the time is up.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with scripts/bench

scenario_aged() {
  local mib limit began fresh_requests fresh_kib requests kib
  mib=$(pick 64 512) limit=$(pick 120 900)
  [ "$who" = ours ] || limit=$(pick 40 900)
  FORMAT_FLAGS='--pgs 16' serve 1 4G
  volume aged "${mib}M"
  must "fill" load aged --rw=write --bs=1M --end_fsync=1
  stop_nodes
  start_nodes
  read_through # loads the tables
  read_through
  fresh_requests=$requests fresh_kib=$kib
  must "overwrite" load aged --rw=randwrite --bs=4k --iodepth=16 --io_size=$((mib / 10))M --end_fsync=1
  began=$SECONDS
  while sleep 10; read_through; [ $((SECONDS - began)) -lt "$limit" ]; do
    ((requests > 3 * fresh_requests || 100 * kib > 115 * fresh_kib)) || break
  done
  note drive-reads-fresh "$fresh_requests"
  note drive-reads-aged "$requests"
  note drive-reads-aged-to-fresh "$(ratio "$requests" "$fresh_requests")"
  note space-aged-to-fresh "$(ratio "$kib" "$fresh_kib")"
  note seconds-waited $((SECONDS - began))
}

# read_through sets $requests to the drive and $kib of object files.
read_through() {
  drop_cache
  requests=$(drive_stat "$(node_dir 1)" reads)
  must "read" load aged --rw=read --bs=1M
  requests=$(($(drive_stat "$(node_dir 1)" reads) - requests))
  kib=$(du -sk "$(node_dir 1)/obj" | cut -f1)
}
