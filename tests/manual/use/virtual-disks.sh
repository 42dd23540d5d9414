# shellcheck shell=bash
dev --nodes 1
sheep vdi delete demo --purge -f
head -c 8M /dev/urandom >debian.raw
truncate -s 2G debian.raw
qemu-img convert -O qcow2 debian.raw debian.qcow2
fails 'sheep vdi delete www'
settles 'sheep vdi list'
