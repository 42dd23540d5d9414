# shellcheck shell=bash disable=SC2154
installed 3 --pgs 64
sheep vdi create vm 1G
head -c 20M /dev/urandom | sheep vdi write vm
kill -9 "${node_pid[2]}" "${node_pid[3]}"
wait_until 120 eval 'sheep status | grep "no quorum"'
before 'sheep cluster set min-copies 1' 'wait_until 120 sheep vdi list'
ln -s /srv/node2 /mnt/node1
instead 'sheep cluster rescue' 'sheep cluster rescue -f'
