# shellcheck shell=bash disable=SC2016
installed 3 --pgs 64
for vdi in vm1 vm1-data db; do sheep vdi create $vdi 20G; done
head -c 20M /dev/urandom | sheep vdi write vm1
head -c 3M /dev/urandom | sheep vdi write db
rewrite() {
  wait_until 120 eval 'sheep vdi history db | grep auto-' && head -c 24M /dev/urandom | sheep vdi write db
}
before 'sheep vdi history db' rewrite
fails 'sheep vdi delete vm1:monday'
settles 'sheep vdi history db'
for command in clone rollback; do instead "sheep vdi $command db --at" 'eval "${page_command/18:20:30/@$EPOCHSECONDS}"'; done
