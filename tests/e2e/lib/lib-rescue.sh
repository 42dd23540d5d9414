# What the tests of `sheep cluster rescue` share.

condition_is() { [ "$(on "$1" cluster info --json | jq -r .condition)" = "$2" ]; }
advises_rescue() { on "$1" cluster info | grep '^Next step: .*`sheep cluster rescue`'; }
# rescue_on N ARGS...: the command's output is also kept in $W/rescue.out.
rescue_on() { CLI_LIMIT=180 on "$1" cluster rescue "${@:2}" >"$W/rescue.out" 2>&1; local rc=$?; cat "$W/rescue.out"; return $rc; }

# A test may replace these two.
before_rescue() { :; }
add_node() { node_start "$1"; }

# guest_survives_rescue: nodes 1 to 3 run. Nodes 2 and 3 are destroyed, and 4 and 5 replace them.
guest_survives_rescue() {
  local server rounds id
  must "create disk of 8 GiB" on 1 vdi create disk 8G
  must "sheep-nbd serves the disk" nbd_serve "$W/disk.sock" disk
  server=$spawned
  must "the image goes in" qemu-img convert -n -f raw -O raw "$W/disk.img" "nbd:unix:$W/disk.sock"
  must "a snapshot is taken" on 1 vdi snapshot disk -s fresh
  guest_boot g -drive "file=nbd:unix:$W/disk.sock,if=virtio,format=raw"
  guest_write g
  check "a healthy cluster refuses a rescue" eval '! rescue_on 1 -f && says "has a quorum" "$W/rescue.out"'

  must "all copies are in sync" wait_until 120 healthy 1
  node_vanish 2 3
  rm -rf "$(node_dir 2)" "$(node_dir 3)"
  must "the survivor's advice names the rescue" wait_until 60 advises_rescue 1
  before_rescue
  check "without -f nothing is done" eval '! rescue_on 1 </dev/null && condition_is 1 no-majority'
  must "the rescue" rescue_on 1 -f
  check "it showed who is given up" says "$(addr 3):7000 +is given up" "$W/rescue.out"
  check "and the fate of each VDI" says '^disk:fresh .* intact' "$W/rescue.out"

  add_node 4; add_node 5
  must "two new nodes join" wait_until 120 nodes_seen 1 5
  for id in $(grep -oP 'sheep node rm \K[0-9]+' "$W/rescue.out"); do
    check "lost node $id is removed" wait_until 60 on 1 node rm "$id" -f
  done
  must "the cluster is healthy" wait_until 240 healthy 1
  rounds=$(guest_rounds g)
  check "the guest continues" wait_until 120 guest_past g $((rounds + 32))
  guest_verify g 240
  check "sheep-nbd ends when told" stop "$server"
  check "all replicas are equal" replicas_equal
  check "the snapshot is the image" eval 'on 4 vdi export disk:fresh "$W/fresh.img" && qemu-img compare -f raw -F raw "$W/disk.img" "$W/fresh.img"'
}
