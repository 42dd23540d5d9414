# What can be read on the story's own network (net_up).

disk_text=$(head -c 48 /dev/urandom | base64 -w0)

capture_start() {
  rm -f "$W/capture"
  spawn nsenter "--net=/run/netns/${NET}sw" python3 "$lib_dir/capture.py" record "$W/capture"; capturer=$spawned
  wait_until 30 test -e "$W/capture"
}
# capture_end: the record has at least the 3 copies of 1 MiB that use_disk sends, less the local one.
capture_end() { kill "$capturer" && wait "$capturer" && below $((2 << 20)) "$(stat -c %s "$W/capture")"; }
captured() { grep -qaF -- "$1" "$W/capture"; }
captured_data() { python3 "$lib_dir/capture.py" pieces "$W/capture" "$disk_text"; }

# use_disk NAME: creates a disk, writes disk_text all over it, and reads it on another node.
use_disk() {
  python3 -c 'import sys; print(sys.argv[1] * 16384, end="")' "$disk_text" >"$W/disk.img"
  on 1 vdi create "$1" 1M && on 2 vdi write "$1" <"$W/disk.img" && disk_intact 3 "$1" && on 3 vdi list
}
disk_intact() { on "$1" vdi read "$2" | cmp - "$W/disk.img"; }

# unreadable NAME: the capture has nothing of that disk, and no node's identity, which gossip names.
unreadable() {
  must "the capture has the traffic" capture_end
  check "but no 16 bytes of the disk" expect_failure captured_data
  check "nor its name" expect_failure captured "$1"
  check "nor a node's identity" expect_failure captured "$(node_field 2 .uuid)"
}
