# shellcheck shell=bash
# The backup host of tests/e2e/backup/nas. It mounts $SHARE twice. The mounts share no cache, so
# that /far behaves like that of another host.
waitdev /dev/vda
tar -C / -xf /dev/vda
while read -r module; do modprobe "$module"; done </modules
ip link set lo up
ip link set eth0 up
ip addr add 10.0.2.15/24 dev eth0
ip route add default via 10.0.2.2
nas=$SHEEP_ADDRESS login=ip=$SHEEP_ADDRESS,username=root,password=test
set -ex
mkdir -p /far /tmp
[ "$SHARE" != nobrl ] || login=$login,nobrl
if [ "$SHARE" = nfs ]; then # with the options that mount.nfs would add
  mount -t nfs4 "$nas:/nas" /mnt -o "vers=4.2,addr=$nas,clientaddr=10.0.2.15"
  mount -t nfs4 "$nas:/nas" /far -o "vers=4.2,addr=$nas,clientaddr=10.0.2.15,nosharecache"
else
  mount -t cifs "//$nas/nas" /mnt -o "$login"
  mount -t cifs "//$nas/nas" /far -o "$login,nosharesock"
fi

await() (
  set +x
  for _ in $(seq 120); do
    ! "$@" || exit 0
    sleep 1
  done
  exit 1
)
change() { head -c 65536 /dev/urandom | sheep vdi write "$vm" "$1"; }
run() { sheep backup run "/mnt/$vm" "$vm" --keep '1 yearly' "$@"; }
restores() {
  sheep vdi read "$vm" >/tmp/now
  sheep backup restore "/far/$vm" "$vm" "$vm-$1"
  sheep vdi read "$vm-$1" | cmp - /tmp/now
}
has_files() { [ "$(find "/mnt/$vm/$vm" -name '*.backup' | wc -l)" = "$1" ]; }
writes() { find "/mnt/$vm" -path '*/locks/*' | grep -q .; }

for layout in plain encrypted; do
  vm=$SHARE-$layout
  [ $layout = plain ] || export SHEEP_ARCHIVE_KEY_FILE=/key
  mkdir -m 700 "/mnt/$vm"
  sheep vdi create "$vm" 3M
  change 0
  run
  change 64k
  run
  restores thinned

  # A run wants to delete the backup that another host serves.
  sheep backup serve "/far/$vm" "$vm" -k "/run/$vm" &
  server=$!
  await test -S "/run/$vm"
  change 128k
  run
  nbdcopy "nbd+unix:///?socket=/run/$vm" - | cmp - /tmp/now
  kill $server
  wait $server || true

  # A run merges files that another program has open, the target of the merge included. The limit
  # gives that program the time to open the new file.
  if [ $layout = plain ]; then
    change 192k
    run --bandwidth 16k &
    slow=$!
    await has_files 3
    set -- "/mnt/$vm/$vm"/*.backup
    exec 7<"$1" 8<"$3"
    wait $slow
    sheep backup check "/mnt/$vm"
    run
    restores open
    exec 7<&- 8<&-
  fi

  # A run keeps out that of another host, but no reader. Then it is killed.
  head -c 3145728 /dev/urandom | sheep vdi write "$vm"
  sheep backup run "/mnt/$vm" "$vm" --bandwidth 16k &
  slow=$!
  await writes
  sheep backup run "/far/$vm" "$vm" 2>&1 | grep 'another run is writing'
  sheep backup check "/far/$vm"
  kill -9 $slow
  wait $slow || true
  run
  restores killed
  [ "$(sheep backup list -r "/mnt/$vm" | wc -l)" = 1 ]
done

sheep vdi snapshot "$vm" -s file
sheep vdi backup "$vm" -s file "/mnt/$SHARE.backup"
sheep vdi restore "$vm-file" "/far/$SHARE.backup"
sheep vdi read "$vm-file" | cmp - /tmp/now
umount /mnt /far
