# shellcheck shell=bash
dev
sheep vdi create vm1 20G
mkdir /run/sheep-nbd
truncate -s 1M other.img
guest() { spawn qemu-io -f raw -c 'write 0 4k' -c 'sleep 600000' nbd:unix:/run/sheep-nbd/vm1.sock >/dev/null; }
before 'sheep vdi lock list' guest
settles 'sheep vdi lock list'
fails 'sheep vdi write vm1'
