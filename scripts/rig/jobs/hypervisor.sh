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

"$1"
