# shellcheck shell=bash disable=SC2154
installed 3 --pgs 64
sheep vdi create vm1 20G
head -c 20M /dev/urandom | sheep vdi write vm1
replace() { kill -9 "${node_pid[3]}" && machine 5 && joined 5; }
before 'sheep node drain node4' 'machine 4 && joined 4 && sheep cluster wait --healthy'
instead 'sheep node rm node4' 'sheep node rm node4 -f && replace >/dev/null 2>&1'
instead 'sheep node rm node3' 'sheep node rm node3 -f'
