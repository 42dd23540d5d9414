# shellcheck shell=bash disable=SC2154
installed 3 --pgs 64
for vdi in db web; do sheep vdi create $vdi 20G; done
kill -9 "${node_pid[3]}"
