# shellcheck shell=bash
# shellcheck disable=SC2154,SC2317,SC2016,SC2034 # lib.sh has the variables, and check calls functions and eval
# The upgrade of $release, 0.9 or later, with kills between its steps. A guest writes and flushes
# single blocks of the VDI "blocks", most of them only once, and keeps a list of them in its memory.
# Its read-only disk pins the VDI "base".
. "$lib_dir/lib-upgrade.sh"

GUEST_LIMIT=2400 blocks='-state /tmp/ledger device:/dev/vdb'
drive() { echo "if=virtio,driver=nbd,server.type=unix,server.path=$W/$1.sock,export=$1,reconnect-delay=300"; }
flushes() { sed -n 's/^NBD-AT .*flushes=\([0-9]*\)$/\1/p' "$W/guest-writer.log" | tail -1 | grep . || echo 0; }
has_flushed() { [ "$(flushes)" -ge "$1" ] || guest_said writer '^NBD-END'; }
flushes_more() { wait_until 120 has_flushed $(($(flushes) + 10)) && ! grep -A1 '^NBD-END' "$W/guest-writer.log"; }
is_pinned() { ! on 1 vdi delete -f base 2>"$W/refusal" && grep 'read-only' "$W/refusal"; }
back_up() { on 1 backup run "$W/archive" "$@"; }

# returns N [old]: the node starts, and the cluster gets all its copies back.
returns() { ${2:-} node_start "$1" && wait_until 60 node_answers "$1" && wait_until 180 in_sync && flushes_more; }
# crash N [old]: the others take over, and the node returns with a journal that has not been closed.
crash() { node_kill "$1" && flushes_more && returns "$@"; }
# crash_in_turn: each node dies as soon as the one before answers again, before that one is in sync.
crash_in_turn() {
  local n
  for n in 1 2 3; do node_kill $n && node_start $n && wait_until 60 node_answers $n || return; done
  wait_until 180 in_sync && flushes_more
}
crash_all() { node_vanish 1 2 3 && node_start 1 && node_start 2 && returns 3; }

start_writer() {
  must "release $release is in this clone" known
  must "it builds" build_old
  must "bootable disk is made" disk_image
  FORMAT_FLAGS="--pgs 16" old cluster_up 3
  head -c 1M /dev/urandom >"$W/base.raw"
  must "two VDIs" eval 'old on 1 vdi create blocks 128M && old on 1 vdi create base 1M && old on 1 vdi write base <"$W/base.raw"'
  must "the old sheep-nbd serves them" eval 'serve blocks old && serve base old'
  guest_start writer -drive "if=virtio,format=raw,file=$W/disk.img" -drive "$(drive blocks)" -drive "$(drive base),readonly=on"
  must "the guest boots" guest_wait writer '^GUEST-UP' 600
  guest_run writer "witness nbd write -seconds $GUEST_LIMIT -depth 4 -rate 100 -flush-every 8 $blocks & echo \$! >/tmp/pid"
  must "the guest writes and flushes" flushes_more
  check "its read-only disk is pinned" old is_pinned
  mkdir -m 700 "$W/archive"
  must "both VDIs are backed up" old back_up blocks base
  must "a restored VDI continues the archive" eval 'old on 1 backup restore "$W/archive" base copy && old back_up copy'
}

# The old programs can lose data if a second node dies during a takeover. So while one of them runs,
# the cluster recovers from each kill before the next.
upgrade_with_kills() {
  must "an old node is killed" crash 2 old
  must "node 1 is upgraded" upgrade 1
  must "the new node is killed, and old ones take over" crash 1
  must "an old node is killed beside a new one" crash 3 old
  must "node 2 is killed, and returns upgraded" crash 2
  must "a snapshot in the mixed cluster" on 2 vdi snapshot blocks -s mixed
  must "node 1 is killed, and returns with release $release" crash 1 old
  check "the replicas are equal in the mixed cluster" replicas_equal
  check "the pin holds there" is_pinned
  must "node 1 is upgraded again" upgrade 1
  must "the last old node is killed, and new ones take over" crash 3 old
  must "node 3 is upgraded" upgrade 3
  must "the new nodes are killed in turn under the old sheep-nbd" crash_in_turn
  must "each sheep-nbd is upgraded" eval 'serve blocks && serve base && flushes_more'
  must "the cluster gets the newest level" wait_until 60 on 1 cluster upgrade
  check "and says so" eval "on 1 cluster info --json | jq -e '.levels.now == $newest_level'"
  must "the nodes are killed in turn" crash_in_turn
  must "and all at once" crash_all
}

verify_writer() {
  guest_run writer 'kill -INT $(cat /tmp/pid)'
  must "the guest has seen no error and no wrong block" guest_wait writer '^NBD-END reason=INT' 120
  guest_run writer "until [ -e /tmp/ledger ]; do sleep 1; done; witness nbd check $blocks"
  check "every flushed block reads right" guest_wait writer '^NBD-CHECKED blocks=[1-9][0-9]* bad=0 ' 300
  grep -E '^NBD-(END|CHECKED)' "$W/guest-writer.log" | sed 's/^/    /'
  guest_run writer 'echo 3 >/proc/sys/vm/drop_caches; md5sum </dev/vdc'
  check "so does the read-only disk" guest_wait writer "^$(md5sum <"$W/base.raw")" 120
  check "which is still pinned" is_pinned
  guest_run writer "poweroff -f"
  check "the guest ends" guest_ended writer 60
  must "the cluster is healthy" wait_until 120 all_well
  check "all replicas are equal" replicas_equal
  check "the archive is continued" eval 'back_up blocks base copy && sheep backup check "$W/archive"'
  check "its last backup has the guest's blocks" eval 'on 1 backup restore "$W/archive" blocks back &&
    qemu-img compare -f raw -F raw "$(uri 1 back)" "nbd+unix:///blocks?socket=$W/blocks.sock"'
}
