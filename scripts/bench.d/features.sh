# What the features cost outside the jobs of fio, each on a small input and a larger one. A figure
# is the CPU time in milliseconds of the command and of all servers, so it holds on a busy machine.
# "qemu-nbd" does the same with QEMU's tools and one local qcow2 file. Our three nodes store three
# copies, so a ratio of 3 to 5 is par for writes.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with scripts/bench
baselines[thin]=qemu-nbd baselines[copies]=qemu-nbd baselines[attach]=qemu-nbd

# servers_ns VARIABLE is cpu_us in nanoseconds. It starts no process, during which idle servers
# would add as much as a short command takes.
servers_ns() {
  local pid file ns sum=0
  for pid in "${node_pid[@]}" "${servers[@]}"; do
    for file in /proc/"$pid"/task/*/schedstat; do read -r ns _ 2>/dev/null <"$file" && sum=$((sum + ns)); done
  done
  printf -v "$1" %d $sum
}

# cost FIGURE COMMAND...: for a route, the time of curl is left out.
cost() {
  local from to user system TIMEFORMAT='%3U %3S'
  servers_ns from
  { time "${@:2}" >/dev/null 2>"$W/cost.log"; } 2>"$W/cost" || result FAIL "$1: $(tail -1 "$W/cost.log")"
  servers_ns to
  read -r user system <"$W/cost"
  [ "$2" != route ] || user=0 system=0
  note "$1" $(((to - from) / 1000000 + 10#${user//[.,]/} + 10#${system//[.,]/}))
}

# calm_cluster has no background work that would blur the figures.
calm_cluster() {
  serve 3
  slow_scrub
  export SHEEP_ADDRESS
  SHEEP_ADDRESS=$(addr 1)
  sleep 3
}

qcow2() { echo "$(node_dir 1)/$1.qcow2"; }

# import_disk FILE NAME, export_disk NAME FORMAT
import_disk() {
  if is_sheep; then sheep vdi import "$1" "$2"; else qemu-img convert -t writeback -O qcow2 "$1" "$(qcow2 "$2")"; fi
}
export_disk() {
  local file=$W/exported.$2
  if is_sheep; then sheep vdi export "$1" "$file"; else qemu-img convert -t writeback -O "$2" "$(qcow2 "$1")" "$file"; fi
  rm "$file"
}

# serve_disk NAME serves a disk at $disk_uri.
serve_disk() {
  local socket=$W/$who-$1.sock
  disk_uri="nbd+unix:///?socket=$socket"
  if is_sheep; then
    spawn sheep-nbd -t -k "$socket" "$1" 2>>"$W/served.log"
  else
    spawn qemu-nbd -t -e 8 --discard=unmap -k "$socket" "$(qcow2 "$1")" 2>>"$W/served.log"
  fi
  servers+=("$spawned")
  must "$1 is served" wait_until 30 listens_on "$socket" "$spawned"
}

empty_disk() {
  if is_sheep; then sheep vdi create "$1" "$2"; else qemu-img create -q -f qcow2 "$(qcow2 "$1")" "$2"; fi
}

# route METHOD PATH [BODY]
route() { curl -fsS -X "$1" ${3:+-d "$3"} "http://$(addr 1):7000$2"; }

# The commands for one VDI and some HTTP routes, beside no other VDIs and beside 1,000. Then what
# looks at the whole cluster.
scenario_commands() {
  local others i
  calm_cluster
  for others in 0 "$(pick 100 1000)"; do
    for ((i = 0; i < others; i++)); do route POST /v1/vdis "{\"name\":\"other$i\",\"size\":1048576}" >/dev/null; done
    for i in $others-{1..5}; do
      cost "nothing-$others" sheep --version
      cost "create-$others" sheep vdi create "c$i" 10G
      cost "create-route-$others" route POST /v1/vdis "{\"name\":\"r$i\",\"size\":10737418240}"
      cost "snapshot-$others" sheep vdi snapshot "c$i" -s s
      cost "snapshot-route-$others" route POST "/v1/vdis/r$i/snapshots" '{"tag":"s"}'
      cost "clone-$others" sheep vdi clone "c$i" -s s "clone$i"
      cost "rollback-$others" sheep vdi rollback "c$i" -s s -f
      cost "resize-$others" sheep vdi resize "c$i" 20G
      cost "info-$others" sheep vdi info "c$i"
      cost "info-route-$others" route GET "/v1/vdis/r$i"
      cost "rename-$others" sheep vdi rename "clone$i" "renamed$i"
      cost "delete-$others" sheep vdi delete "renamed$i" -f
      cost "undelete-$others" sheep vdi undelete "renamed$i"
      cost "delete-route-$others" route DELETE "/v1/vdis/renamed$i"
    done
    for i in 1 2 3; do
      cost "list-$others" sheep vdi list
      cost "list-route-$others" route GET /v1/vdis
      cost "status-$others" sheep status
      cost "page-$others" route GET /
      cost "metrics-$others" route GET /metrics
    done
  done
}

# Disks of 2 and 20 GiB with 4 KiB in every 128 MiB, and an empty one of 1 TiB.
scenario_thin() {
  local gib i format
  calm_cluster
  for gib in 2 20; do
    truncate -s ${gib}G "$W/thin.raw"
    for ((i = 0; i < gib * 8; i++)); do
      dd if=/dev/urandom of="$W/thin.raw" bs=4k count=1 seek=$((i * 32768)) conv=notrunc status=none
    done
    cost "import-$gib" import_disk "$W/thin.raw" "thin$gib"
    for format in raw qcow2; do cost "export-$format-$gib" export_disk "thin$gib" $format; done
    serve_disk "thin$gib"
    cost "map-$gib" qemu-img map --output=json "$disk_uri"
    cost "convert-$gib" qemu-img convert -O raw "$disk_uri" "$W/converted"
    must "the copy is right" qemu-img compare -f raw -F raw "$W/thin.raw" "$W/converted"
    if is_sheep; then cost "stream-$gib" sheep vdi read "thin$gib"; else cost "stream-$gib" nbdcopy "$disk_uri" -; fi
    rm "$W/thin.raw" "$W/converted"
  done
  must "an empty disk" empty_disk empty 1T
  serve_disk empty
  cost map-empty qemu-img map --output=json "$disk_uri"
  cost trim-empty fio --name=trim --ioengine=nbd --uri="$disk_uri" --rw=trim --bs=1g --size=100g
}

# Fully written disks of 10 and 100 MiB.
scenario_copies() {
  local mib i archive=$W/archive
  calm_cluster
  (umask 077 && head -c 32 /dev/urandom >"$W/key")
  for mib in 10 100; do
    head -c ${mib}M /dev/urandom >"$W/full.raw"
    cost "import-$mib" import_disk "$W/full.raw" "full$mib"
    cost "export-$mib" export_disk "full$mib" raw
    must "an empty disk" empty_disk "nbd$mib" ${mib}M
    serve_disk "nbd$mib"
    cost "nbdcopy-to-$mib" nbdcopy --flush "$W/full.raw" "$disk_uri"
    cost "nbdcopy-from-$mib" nbdcopy "$disk_uri" null:
    is_sheep || continue
    must "a snapshot" sheep vdi snapshot "full$mib" -s s
    cost "full-clone-$mib" sheep vdi clone "full$mib" -s s "copy$mib" --copy
    cost "check-$mib" sheep vdi check "copy$mib"
    mkdir -m 700 "$archive"
    cost "backup-$mib" sheep backup run "$archive" "full$mib"
    sleep 1 # a run waits until its snapshots can have a new tag
    cost "backup-unchanged-$mib" sheep backup run "$archive" "full$mib"
    cost "backup-check-$mib" sheep backup check "$archive"
    cost "restore-$mib" sheep backup restore "$archive" "full$mib" "restored$mib"
    cost "backup-file-$mib" sheep vdi backup "full$mib" -s s "$W/full.bak"
    cost "restore-file-$mib" sheep vdi restore "file$mib" "$W/full.bak"
    cost "import-encrypted-$mib" sheep vdi import "$W/full.raw" "secret$mib" --encrypt --key-file "$W/key"
    cost "export-encrypted-$mib" sheep vdi export "secret$mib" "$W/secret.raw" --key-file "$W/key"
    rm -r "$archive" "$W/full.bak" "$W/secret.raw"
  done
  is_sheep || return 0
  mkdir -m 700 "$archive"
  for i in {1..10}; do must "a disk" empty_disk "idle$i" 1G; done
  must "a first backup" sheep backup run "$archive" idle{1..10}
  sleep 1
  cost backup-unchanged-ten sheep backup run "$archive" idle{1..10}
  rm -r "$archive"
}

# Writes in sequence at depth 16, aligned and 512 bytes off, as in a partition at sector 63.
scenario_misaligned() {
  local size offset turn
  calm_cluster
  must "a disk" empty_disk disk 1G
  serve_disk disk
  for turn in 1 2 3; do
    for size in 4k 64k; do
      for offset in 0 512; do
        cost "$size-off-$offset" fio --name=write --ioengine=nbd --uri="$disk_uri" --rw=write --bs=$size --offset=$offset \
          --iodepth=16 --number_ios="$([ $size = 4k ] && echo 4000 || echo 800)" --end_fsync=1
      done
    done
  done
}

# A server starts, a client reads a sector, and the server ends.
scenario_attach() {
  local turn
  calm_cluster
  must "a disk" empty_disk disk 10G
  for turn in 1 2 3 4 5; do cost attach attach_once; done
}

attach_once() {
  local socket=$W/once.sock server
  if is_sheep; then sheep-nbd -k "$socket" disk & else qemu-nbd -k "$socket" "$(qcow2 disk)" & fi
  server=$!
  until [ -S "$socket" ] || ! kill -0 $server; do sleep 0.05; done
  qemu-io -f raw -c 'read 0 512' "nbd+unix:///?socket=$socket" && wait $server
}
