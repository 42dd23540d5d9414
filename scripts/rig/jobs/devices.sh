# Functions for jobs that attach kernel devices under udev: see tests/e2e/lib/lib-devices.sh.
# $NODE is the address of a node, which has the VDI vm. No function pauses or asks udev
# to settle between the steps of sheep-nbd.
# shellcheck shell=dash
ip link set lo up; ip link set eth0 up; ip addr add 10.0.2.15/24 dev eth0; ip route add default via 10.0.2.2
ln -s /sheep-nbd /bin/sheep-nbd
export SHEEP_ADDRESS="$NODE"
start-udev; modprobe nbd nbds_max=4
truncate -s 64M /tmp/vm.img; echo secret >/tmp/key
client=sheep-nbd

# cell NAME COMMAND...: runs the command until its first failure, and reports the result.
cell() {
  local name=$1 began; shift
  echo "$name" | grep -qE "$CELLS" || return 0
  began=$(date +%s)
  (set -ex; "$@") >/tmp/cell 2>&1
  # shellcheck disable=SC2181 # a condition would turn off -e
  if [ $? = 0 ]; then echo "CELL ok $name"; else
    echo "CELL FAILED $name"; tail -n 12 /tmp/cell; dmesg | tail -n 4
    clean_up >/dev/null 2>&1
  fi
  grep '^NOTE' /tmp/cell; echo "$(($(date +%s) - began)) s"
}

clean_up() {
  # shellcheck disable=SC2046
  kill $(pidof sleep)
  udevadm settle; umount /mnt; swapoff /dev/nbd0p1; losetup -d /dev/loop0
  dmsetup remove_all; mdadm --stop --scan
  sheep-nbd -d /dev/nbd0 -f; sheep-nbd -d /dev/nbd1 -f; sleep 5; udevadm settle
}

eventually() { for _ in $(seq 240); do "$@" && return; usleep 500000; done; false; }
attached() { [ -e "/sys/block/${1:-nbd0}/pid" ]; }
gone() { ! attached "$@" && [ ! -e "/dev/${1:-nbd0}p1" ]; }

# refused TEXT COMMAND...: the command fails, and says so. All that it has said is in $said.
refused() {
  local text=$1; shift
  if said=$(set +x; "$@" 2>&1); then echo "it succeeded: $said"; return 1; fi
  echo "NOTE $said"; echo "$said" | grep -qF -- "$text"
}

# way_out runs the commands that the last refusal has named.
# shellcheck disable=SC2016 # the backquotes are text
way_out() { sh -ec "$(echo "$said" | sed -n 's/.*run `\([^`]*\)`.*/\1/p' | grep . || echo false)"; }

# at_once STEP COMMAND...: sheep-nbd has to pass it. Other clients may wait for udev and try again,
# which is noted.
at_once() {
  local step=$1; shift
  if [ $client = sheep-nbd ]; then "$@"; return; fi
  "$@" && return
  echo "NOTE $client had to wait: $step"
  udevadm settle; eventually "$@"
}

attach() {
  case $client in
    sheep-nbd) sheep-nbd -c /dev/nbd0 --fork "$@" vm ;;
    nbd-client) at_once attach nbd-client "$NODE" /dev/nbd0 -N vm ;;
    qemu-nbd) at_once attach qemu-nbd -c /dev/nbd0 -f raw /tmp/vm.img ;;
  esac
}

detach() { $client -d /dev/nbd0 && at_once "device and partitions are gone" gone; }

# A layout has three functions. Its make_ leaves it open, and its open_ sets $volume.
make_partition() { at_once "new table" partition 'size=30M\nsize=30M'; open_partition; }
open_partition() { volume=/dev/nbd0p1; }
close_partition() { :; }
partition() { printf %b "$1" | sfdisk -q --lock --wipe always --wipe-partitions always /dev/nbd0 && udevadm settle && [ -b /dev/nbd0p1 ]; }

make_whole() { dd if=/dev/zero of=/dev/nbd0 bs=1M count=1 conv=fsync; udevadm settle; open_whole; }
open_whole() { volume=/dev/nbd0; }
close_whole() { :; }

make_lvm() { make_partition; add_lvm /dev/nbd0p1; }
add_lvm() { vgcreate -y -s 1M guest "$1"; lvcreate -y -n root -L 8M guest; volume=/dev/guest/root; }
open_lvm() { vgchange -ay guest; udevadm settle; volume=/dev/guest/root; }
close_lvm() { vgchange -an guest; }

make_luks() { make_partition; add_luks /dev/nbd0p1; }
add_luks() {
  cryptsetup -q luksFormat --pbkdf pbkdf2 --pbkdf-force-iterations 1000 --luks2-keyslots-size 1M "$1" /tmp/key
  open_luks "$1"
}
open_luks() { cryptsetup open -d /tmp/key "${1:-/dev/nbd0p1}" secret; volume=/dev/mapper/secret; }
close_luks() { cryptsetup close secret; }

make_mdraid() {
  make_partition
  mdadm --create /dev/md/mirror --run --assume-clean -l 1 -n 2 /dev/nbd0p1 /dev/nbd0p2
  open_mdraid
}
open_mdraid() { volume=/dev/md/mirror; udevadm settle; eventually [ -b $volume ]; } # udev assembles it
close_mdraid() { udevadm settle; mdadm --stop /dev/md/mirror; }

make_stack() { make_mdraid; add_luks "$volume"; add_lvm "$volume"; }
open_stack() { open_mdraid; open_luks "$volume"; open_lvm; }
close_stack() { close_lvm; close_luks; close_mdraid; }

# format LAYOUT: the disk gets that layout, with a file system whose file says 0.
format() {
  attach
  "make_$1"; mkfs.ext4 -q -F "$volume"
  mount -t ext4 "$volume" /mnt; echo 0 >/mnt/round; umount /mnt
  udevadm settle; "close_$1"; detach
}

# rounds LAYOUT COUNT [FLAG...]: attach, mount, read what the last round wrote, write, unmount, detach.
rounds() {
  local layout=$1 count=$2 round last; shift 2
  for round in $(seq "$count"); do
    attach "$@"
    [ "$layout" = whole ] || at_once "partitions are there" [ -b /dev/nbd0p1 ]
    "open_$layout"; at_once mount mount -t ext4 "$volume" /mnt
    read -r last </mnt/round; [ "$last" = $((round - 1)) ]; echo "$round" >/mnt/round
    umount /mnt; "close_$layout"; detach
  done
}

loop() { format "$1"; rounds "$@"; }

# The cells below are about sheep-nbd alone. They need a disk with partitions.

# This has to be the first cell: grep has the device open until the kernel has refused an attach.
attach_while_open() {
  exec 7</dev/nbd0; grep -qm 1 'nbd0 already in use' /dev/kmsg & exec 7<&-
  attach; detach
}

# example COMMANDS: of these lines only the first detach fails.
example() {
  local line mounted=
  while read -r line; do
    echo "NOTE \$ $line"
    case $line in mount*) mounted=1 ;; umount*) mounted= ;; esac
    case $mounted$line in
      1*' -d '*) refused 'umount /mnt' sh -c "$line" ;;
      *) sh -c "$line" >/tmp/said </dev/null; sed 's/^/NOTE /' /tmp/said ;;
    esac
  done <<END
$1
END
}

without_udev() {
  udevadm settle; udevadm control --stop-exec-queue
  trap 'udevadm control --start-exec-queue' EXIT
  attach; [ -b /dev/nbd0p1 ]; detach
}

# The VDI is free when -d returns, even for a client that does not wait.
vdi_is_free() {
  attach; mount -t ext4 /dev/nbd0p1 /mnt; umount /mnt; detach
  nbd-client "$NODE" /dev/nbd1 -N vm
  [ "$(cat /sys/block/nbd1/ro)" = 0 ]
  sheep-nbd -d /dev/nbd1; gone nbd1
}

# held_by TEXT: -d names the holder, and the commands that it prints free the device.
held_by() { refused "$1" sheep-nbd -d /dev/nbd0; way_out; detach; }

held_by_mount() { attach; mkdir -p '/tmp/my disk'; mount -t ext4 /dev/nbd0p1 '/tmp/my disk'; held_by '/tmp/my disk'; }
held_by_swap() { attach; mkswap /dev/nbd0p2; swapon /dev/nbd0p2; held_by swap; }
held_by_loop() { attach; modprobe loop; eventually losetup -o 1048576 /dev/loop0 /dev/nbd0; udevadm settle; held_by /dev/loop0; }
held_by_layout() { attach; "open_$1"; mount -t ext4 "$volume" /mnt; udevadm settle; held_by "$2"; }

held_by_process() {
  attach; exec 7</dev/nbd0p1; sleep 1000 & exec 7<&-
  refused "sleep (process $!)" sheep-nbd -d /dev/nbd0
  kill $!; detach
}

# udev's read waits for a server, so only the detach can end it.
killed_while_udev_reads() {
  attach --pid-file /tmp/pid; udevadm settle
  kill -9 "$(cat /tmp/pid)"; echo change >/sys/block/nbd0/uevent
  eventually is_open
  timeout 25 sheep-nbd -d /dev/nbd0; eventually gone
  udevadm settle; eventually attach; detach
}
# shellcheck disable=SC2010 # only ls shows the targets of all links at once
is_open() { ls -l /proc/[0-9]*/fd 2>/dev/null | grep -q ' /dev/nbd0$'; }

# The node cannot tell the connections of another machine from several writers.
several_connections_from_afar() {
  refused '' nbd-client "$NODE" /dev/nbd1 -N vm -C 2
  dmesg | grep 'multiple connections'
  eventually nbd-client "$NODE" /dev/nbd1 -N vm
  sheep-nbd -d /dev/nbd1; gone nbd1
}

held_by_container() {
  attach
  unshare -m sh -c 'mount -t ext4 /dev/nbd0p1 /mnt; exec sleep 1000' &
  eventually grep -q nbd0p1 /proc/$!/mounts
  refused "(process $!)" sheep-nbd -d /dev/nbd0
  kill $!; wait $! || :; detach
}

# After -f, the guest's LVM volume keeps the device, but not the VDI.
forced_under_lvm() {
  attach; open_lvm
  refused guest-root sheep-nbd -d /dev/nbd0
  sheep-nbd -d /dev/nbd0 -f 2>&1 | grep guest-root
  sheep-nbd -l | grep '^/dev/nbd0 .* detached'
  refused guest-root attach
  [ "$(sheep-nbd -c /dev/nbd --fork vm)" = /dev/nbd1 ]
  way_out; udevadm settle; dmsetup remove_all
  sheep-nbd -d /dev/nbd1; gone nbd1; eventually gone
}

# detached_by COMMAND [FLAG...]: another program detaches the open device, and sheep-nbd ends.
detached_by() {
  local command=$1; shift
  attach --pid-file /tmp/pid "$@"; mount -t ext4 /dev/nbd0p1 /mnt
  $command /dev/nbd0
  eventually [ ! -e /tmp/pid ]
  refused 'error' dd if=/dev/nbd0 of=/dev/null bs=4k count=1 iflag=direct
  sheep-nbd -l | grep '^/dev/nbd0 .* detached'
  umount /mnt; attach; detach
}

# Linux hangs up right after its DISC. The pause makes it likely that a reply fails before
# sheep-nbd has read the DISC.
detached_while_busy() {
  for _ in 1 2 3 4; do
    attach --pid-file /tmp/pid; exec 7</dev/nbd0
    for _ in 1 2 3 4; do
      dd if=/dev/nbd0 of=/dev/null bs=4k iflag=direct &
      dd if=/dev/zero of=/dev/nbd0p2 bs=4k oflag=direct &
    done
    sleep 1; kill -STOP "$(cat /tmp/pid)"; $1 /dev/nbd0; kill -CONT "$(cat /tmp/pid)"
    eventually [ ! -e /tmp/pid ]
    wait; exec 7<&-
  done
}

# A program has written to the device and closed it, but Linux writes its cache at the last close.
cached_writes() {
  head -c 4194304 /dev/urandom >/tmp/data
  attach; exec 7<"$1"
  dd if=/tmp/data of="$1" bs=1M seek=20
  sleep 1000 & exec 7<&-
  kill -9 $!; detach
  attach; dd if="$1" bs=1M skip=20 count=4 | cmp - /tmp/data; detach
}

# SIGTERM detaches a device that only udev has open.
stopped_at_once() {
  attach --pid-file /tmp/pid; kill "$(cat /tmp/pid)"
  eventually [ ! -e /tmp/pid ]; gone
}

# A device in use waits for the next sheep-nbd, with its partitions.
restarted() {
  attach --pid-file /tmp/pid; mount -t ext4 /dev/nbd0p1 /mnt; kill "$(cat /tmp/pid)"
  eventually sh -c 'sheep-nbd -l | grep -q "waits for sheep-nbd"'
  attach; echo again >/mnt/file; umount /mnt; detach
}

# The next server can start once the pid file is gone, even if the VDI is slow to close.
stopped_without_the_cluster() {
  attach --pid-file /tmp/pid; mount -t ext4 -o ro /dev/nbd0p1 /mnt; udevadm settle
  ip route del default; kill "$(cat /tmp/pid)"
  eventually [ ! -e /tmp/pid ]; said=$(sheep-nbd -l)
  ip route add default via 10.0.2.2
  echo "$said" | grep 'waits for sheep-nbd'
  attach; umount /mnt; detach
}

# sheep-nbd starts itself again to become a flusher. The token is well formed, but of no cluster.
piped_token() {
  printf sheepuser1.%064d.%064d.host 1 1 | refused sheep-nbd: sheep-nbd -c /dev/nbd0 --token-file /dev/fd/0 --connect-timeout 1s none >/tmp/said
  cat /tmp/said; [ "$(grep -c /dev/fd/0 /tmp/said)" = 0 ]
}

# All threads have PF_MEMALLOC_NOIO.
flusher() {
  attach --pid-file /tmp/pid
  for thread in "/proc/$(cat /tmp/pid)"/task/*; do [ $(($(cut -d ' ' -f 9 "$thread/stat") & 0x80000)) != 0 ]; done
  detach
}

# Newer kernels load the module when a program looks it up. This one gets a helper that does so.
flusher_without_the_module() {
  printf '#!/bin/sh\nPATH=%s modprobe nbd nbds_max=4\n' "$PATH" >/tmp/load; chmod +x /tmp/load
  udevadm settle; eventually rmmod nbd
  helper=$(cat /proc/sys/kernel/modprobe); echo /tmp/load >/proc/sys/kernel/modprobe
  trap 'echo "$helper" >/proc/sys/kernel/modprobe' EXIT
  flusher
}

without_the_right_to_flush() {
  /bin/setpriv --bounding-set -sys_resource /sheep-nbd -c /dev/nbd0 --fork vm 2>/tmp/said
  detach; grep CAP_SYS_RESOURCE /tmp/said
}
