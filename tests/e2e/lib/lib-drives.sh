# A drive of its own for each node: ext4 on a loop device, which can be counted, delayed and
# throttled. Needs root. Source it after lib.sh, and call drives_down from story_cleanup.
# shellcheck shell=bash disable=SC2154 # lib.sh sets repo and lib_dir
# needs: root
. "$repo/scripts/rig/power.sh"
. "$lib_dir/lib-cgroup.sh"

declare -A drive_device=()

drive_image() { echo "${DRIVE_IMAGES:-$W}/drive$1"; }

# drive_up N SIZE [MKFS-FLAG...]: mounts a new drive on node N's directory.
drive_up() {
  truncate -s "$2" "$(drive_image "$1")" &&
    mkfs.ext4 -qF -m0 -b 4096 -E lazy_journal_init=1 "${@:3}" "$(drive_image "$1")" &&
    drive_attach "$1" "$(drive_image "$1")"
}

# drive_attach N FILE. Direct I/O keeps the drive's contents out of this machine's page cache.
drive_attach() {
  drive_device[$1]=$(losetup --show -f --direct-io=on "$2") && mkdir -p "$(node_dir "$1")" &&
    mount -o noinit_itable "${drive_device[$1]}" "$(node_dir "$1")"
}

drive_detach() {
  unmount "$(node_dir "$1")"
  losetup -d "${drive_device[$1]}"
  unset "drive_device[$1]"
  unmount "$W/view$1"
}

# drive_remount N: afterwards the kernel caches nothing of the drive. Its node must be stopped.
drive_remount() { drive_detach "$1" && drive_attach "$1" "$(drive_image "$1")"; }

# drive_delay N LATENCY [SLOWFILE-FLAG...]: the same, and each request takes so long.
drive_delay() {
  [ -x "$W/slowfile" ] || go build -C "$repo" -o "$W/slowfile" ./tests/tools/slowfile || return 1
  drive_detach "$1" && : >"$W/view$1" || return 1
  "$W/slowfile" -latency "$2" "${@:3}" "$(drive_image "$1")" "$W/view$1" & # exits at the unmount
  wait_until 30 mounted "$W/view$1" && drive_attach "$1" "$W/view$1"
}

# drive_throttle N IOPS PID: limits the writes of a process to drive N; 0 lifts the limit.
drive_throttle() { cgroup_up io "$3" && limit_writes "$(mountpoint -d "$(node_dir "$1")")" "$2"; }

# drive_stat PATH reads|written: read requests, or bytes written, of the device that holds PATH.
drive_stat() {
  awk -v what="$2" '{ printf "%.0f\n", what == "reads" ? $1 : $7 * 512 }' \
    "/sys/dev/block/$(stat -c %Hd:%Ld "$1")/stat"
}

drives_down() {
  local n
  for n in "${!drive_device[@]}"; do drive_detach "$n"; rm -f "$(drive_image "$n")"; done
  cgroup_down io
}
