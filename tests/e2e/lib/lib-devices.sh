# Kernel devices in a guest with udev, on a cluster outside it.
# needs: root guest udevadm lvm cryptsetup mdadm sfdisk qemu-nbd
# shellcheck shell=bash disable=SC2154

# devices_up NODES: a cluster with the VDI vm.
devices_up() {
  net_up "$1"
  must "the guest" "$rig_src/make-udev-guest"
  FORMAT_FLAGS="--pgs 8" cluster_up "$1" "$1"
  must "a VDI" on 1 vdi create vm 64M
}

# devices_start SECONDS <JOB: the guest begins the job, which has the functions of
# scripts/rig/jobs/devices.sh. CELLS, a regular expression, chooses some of its cells.
devices_start() {
  { printf 'CELLS=%q\n' "${CELLS:-.}"; cat "$rig_src/jobs/devices.sh" -; } >"$W/job"
  spawn nsenter "--net=/run/netns/${NET}h$CLIENT" env UDEV=1 MEM=512 LIMIT="$1" APPEND="NODE=$(addr 1) loglevel=1" FILES="$SHEEP_BIN/sheep-nbd" \
    "$rig_src/run-guest" "$W/job" -netdev user,id=n0 -device virtio-net-pci,netdev=n0,romfile= >"$W/guest.log" 2>&1
  devices_guest=$spawned
}

# devices_finish waits for the job, and counts each of its cells as a check.
devices_finish() {
  local verdict name
  wait "$devices_guest"
  while read -r _ verdict name; do
    check "$name" cell_passed "$verdict" "$name"
  done < <(grep -a '^CELL ' "$W/guest.log")
  grep -a '^NOTE .* had to wait' "$W/guest.log" | sort | uniq -c
  check "the job ends" says '^JOB-RC=0' "$W/guest.log"
}

cell_passed() { [ "$1" = ok ] || { grep -aFx -A 16 "CELL FAILED $2" "$W/guest.log"; false; }; }
