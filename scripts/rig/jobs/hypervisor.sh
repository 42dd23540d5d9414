# shellcheck shell=bash
# hypervisor.sh JOB: what runs in the guest of tests/e2e/lib/lib-hypervisor.sh. It prints
# "SHOWN what" after each step.
set -ex
trap '[ $? = 0 ] || journalctl -n 60 --no-pager' EXIT
cd /srv/proxmox
add_address() { /srv/busybox ip addr add 10.0.0.1/32 dev lo; }

new_cluster() {
  add_address
  systemctl enable --now sheep
  sheep cluster format --copies 1 --pgs 16
}

devices() {
  new_cluster
  TEST_DEVICES=1 perl -T t/devices.t
  echo "SHOWN kernel devices"
}

first_boot() {
  new_cluster
  t/pve-guests create
  systemctl enable pve-guests
  touch /srv/second-boot
  sync
  systemctl start pve-guests
  echo precious >/mnt/file
  sync /mnt/file /mnt
  echo "SHOWN running guests"
  echo o >/proc/sysrq-trigger # a power cut
}

second_boot() {
  until grep -qs 'waiting for the Sheepdog cluster' /run/pve-guests.errors; do sleep 1; done
  sleep 10
  add_address
  systemctl start pve-guests # waits for the job of the boot
  grep precious /mnt/file
  echo "SHOWN a late cluster"
  systemctl poweroff
}

boot_and_shutdown() { if [ -e /srv/second-boot ]; then second_boot; else first_boot; fi; }

# /srv/nbdtab and /srv/fstab have the manual's lines.
attach_device() {
  add_address
  sheep setup --force --drive /dev/nvme1n1 --listen 10.0.0.1 --copies 1
  echo "SHOWN a setup"
  sheep vdi create data 64M
  cat /srv/nbdtab >>/etc/sheepdog/nbdtab
  cat /srv/fstab >>/etc/fstab
  systemctl enable --now sheep-nbd@data
  mkfs.ext4 -q /dev/nbd0
  systemctl start /srv/data
  echo precious >/srv/data/file # only the shutdown flushes it
  echo "SHOWN a mount"
  systemctl poweroff
}

mount_late() {
  until systemctl --quiet is-active multi-user.target; do sleep 1; done
  findmnt /var/lib/sheepdog
  echo "SHOWN a boot without the cluster"
  while systemctl list-jobs | grep -q srv-data.mount; do sleep 2; done
  findmnt /srv/data && exit 1
  add_address
  timeout 120 sh -c 'until findmnt /srv/data; do sleep 1; done'
  grep precious /srv/data/file
  journalctl -b | grep -E 'recovering journal|ordering cycle' && exit 1
  echo "SHOWN a late mount"
  dpkg --remove sheepdog && exit 1
  echo "SHOWN a refused removal"
  systemctl poweroff
}

device_in_fstab() { if [ -e /etc/sheepdog/nbdtab ]; then mount_late; else attach_device; fi; }

"$1"
