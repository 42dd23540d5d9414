# shellcheck shell=bash
dev --nodes 1
head -c 8M /dev/urandom >/srv/db.raw
truncate -s 2G /srv/db.raw
qemu-img convert -O qcow2 /srv/db.raw debian.qcow2
head -c 4M debian.qcow2 >half-copied.qcow2
mkdir -p /mnt/esx/vm
qemu-img create -q -f vmdk -o subformat=monolithicFlat /mnt/esx/vm/vm.vmdk 64M
qemu-img create -q -f vmdk -F vmdk -b vm.vmdk /mnt/esx/vm/vm-000001.vmdk
echo 'scsi0:0.fileName = "vm-000001.vmdk"' >/mnt/esx/vm/vm.vmx
fails 'sheep vdi import half-copied'
before 'sheep vdi import debian.qcow2 fresh' 'qemu-img resize -q --shrink debian.qcow2 16M'
settles 'sheep vdi list'
