# shellcheck shell=bash
# shellcheck disable=SC2154,SC2317,SC2016,SC2034,SC2004 # lib.sh has the variables, and check calls functions and eval
# The upgrade of $release under running guests, with a witness, a fill, minutely snapshots, --direct
# and vhost-user in use. A test calls the three phases, and adds its release's features between them.
# needs: guest
. "$lib_dir/lib-released.sh"
. "$lib_dir/lib-vhost.sh"

released=$(commit_of "$release") old_level=$(level_of "$release") GUEST_LIMIT=1200
declare -A server=()

# serve GUEST [old] installs a sheep-nbd over the guest's last one, as a package does, and restarts it.
serve() {
  install -D "$(${2:-} command -v sheep-nbd)" "$W/$1.bin/sheep-nbd" || return
  local PATH=$W/$1.bin:$PATH
  [ -z "${server[$1]:-}" ] || { kill "${server[$1]}" && wait_until 60 gone "${server[$1]}"; } || return
  case $1 in
    ring) vhost_serve "$W/ring.sock" ring ;;
    direct) nbd_serve "$W/direct.sock" direct --direct --zone 1 ;;
    *) nbd_serve "$W/$1.sock" "$1" ;;
  esac && server[$1]=$spawned
}
both_go_on() { goes_on ring && goes_on direct; }
all_well() { on 1 cluster wait --healthy --timeout 5s; }
upgrade() { node_stop "$1" && ${2:-} node_start "$1" && wait_until 60 node_answers "$1" && wait_until 120 in_sync; }
in_sync() { on 1 node ok-to-stop 0 && on 1 node ok-to-stop 1 && on 1 node ok-to-stop 2; }
is_locked() { on 1 vdi lock list -r | grep -w "$1"; }
minutely() { on 1 vdi list --minutely -r ring | grep -c '^s '; }

# run_old_release starts its cluster, and the guests "ring" and "direct".
run_old_release() {
  must "release $release is in this clone" known
  must "it builds" build_old
  must "bootable disk is made" disk_image
  node_flags=([1]='--zone 1' [2]='--zone 2' [3]='--zone 3 --witness')
  FORMAT_FLAGS="--pgs 16" old cluster_up 3 2
  for name in ring direct; do
    must "create $name" old on 1 vdi create $name 8G
    must "its image goes in" qemu-img convert -n --target-is-zero -f raw -O raw "$W/disk.img" "$(uri 1 $name)"
    must "the old sheep-nbd serves it" serve $name old
  done
  read -ra options < <(vhost_options "$W/ring.sock")
  guest_start ring "${options[@]}"
  guest_boot direct -drive "if=virtio,driver=nbd,server.type=unix,server.path=$W/direct.sock,export=direct,reconnect-delay=300"
  must "guest ring boots" guest_wait ring '^GUEST-UP' 180
  guest_write ring $GUEST_LIMIT
  guest_write direct $GUEST_LIMIT
  must "the old node has the connection" served_by "${node_pid[1]}" "$W/direct.sock"
  must "a rule" old on 1 vdi set ring snapshots='30 minutely'
  must "its first snapshot" wait_until 90 eval '[ "$(old minutely)" -gt 0 ]'

  head -c 40M /dev/urandom >"$W/source.raw"
  old spawn env SHEEP_ADDRESS="$(addr 1):7000,$(addr 2):7000" sheep vdi import "$W/source.raw" moved --now --bandwidth 16K >"$W/import.log" 2>&1
  filler=$spawned
  must "a slow import can be used" wait_until 60 says "can be used now" "$W/import.log"
  must "a client writes to it" qemu-io -f raw -c 'write -P 7 30M 64k' "$(uri 1 moved)"
  cp "$W/source.raw" "$W/expected.raw"
  qemu-io -f raw -c 'write -P 7 30M 64k' "$W/expected.raw" >/dev/null
}

# upgrade_back_and_forth ends with the programs of this tree, at the newest level.
upgrade_back_and_forth() {
  must "node 1 is upgraded" upgrade 1
  check "the level waits for the others" eval 'on 1 cluster info | grep "^Cluster level: $old_level; level $newest_level waits for node"'
  check "the guests continue" both_go_on
  must "the new sheep-nbd takes over from the old" eval 'serve ring && serve direct'
  check "the guests continue in the mixed cluster" both_go_on
  must "node 1 and sheep-nbd go back" eval 'upgrade 1 old && serve ring old && serve direct old'
  check "the guests continue with release $release" both_go_on
  must "the witness is upgraded" upgrade 3
  must "node 2 is upgraded" upgrade 2
  must "node 1 is upgraded again" upgrade 1
  check "the guests continue with the old sheep-nbd" both_go_on
  check "the level waits for the old clients" eval '! on 1 cluster upgrade 2>"$W/refusal" && says "first for client" "$W/refusal"'
  must "each sheep-nbd is upgraded" eval 'serve ring && serve direct'
  must "the old import is interrupted" eval 'kill $filler && wait_until 60 gone $filler'
  must "the level is raised" wait_until 60 on 1 cluster upgrade
  check "to the newest" eval "on 1 cluster info --json | jq -e '.levels.now == $newest_level'"
  check "the guests continue at the new level" both_go_on
  snapshots=$(minutely)

  must "each sheep-nbd restarts once more" eval 'serve ring && serve direct'
  check "the guests continue after that" both_go_on
  check "they have their locks" eval 'is_locked ring && is_locked direct'
  check "the new node has the connection" wait_until 120 served_by "${node_pid[1]}" "$W/direct.sock"
}

# verify_upgrade ends the guests, and leaves the witness stopped.
verify_upgrade() {
  check "the import is not complete yet" says '^moved' <(on 1 vdi fill)
  check "the new program completes it" on 1 vdi import "$W/source.raw" moved --now
  check "with the source's bytes under the client's" qemu-img compare -f raw -F raw "$(uri 1 moved)" "$W/expected.raw"
  check "the rule continues" wait_until 150 eval '[ "$(minutely)" -gt $snapshots ]'
  check "the oldest snapshot can be read" eval 'on 1 vdi read ring -s 1 0 512 | cmp - <(head -c 512 "$W/disk.img")'
  guest_verify ring 30
  guest_verify direct 30
  must "the cluster is healthy" wait_until 120 all_well
  check "all replicas are equal" replicas_equal

  must "the witness stops" node_stop 3
  old node_start 3
  check "release $release no longer starts" wait_until 60 gone "${node_pid[3]}"
  check "and says why" says "node.json: format $newest_level, but this program supports up to $old_level" n3.log
}
