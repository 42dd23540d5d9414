# shellcheck shell=bash
dev --nodes 1
mkdir /srv/backup
sheep vdi create vm 1G
head -c 16M /dev/urandom | sheep vdi write vm
before 'sheep vdi snapshot vm -s tuesday' 'head -c 1M /dev/urandom | sheep vdi write vm'
settles 'sheep vdi list'
