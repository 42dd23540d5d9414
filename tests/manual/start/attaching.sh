# shellcheck shell=bash
dev
qemu-img create -q -f qcow2 disk.qcow2 1G
fails 'sheep-nbd -f qcow2'
