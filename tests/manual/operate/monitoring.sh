# shellcheck shell=bash disable=SC2154
installed 3 --pgs 64
sheep vdi create vm1 20G
before 'sheep cluster acknowledge node-down' "kill -9 ${node_pid[3]}"
settles 'sheep cluster acknowledge node-down'
before 'sheep cluster events --since' 'machine 3'
settles 'sheep cluster events --since'
fails "sheep cluster doctor"
