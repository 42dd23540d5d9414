# shellcheck shell=bash
# cli/node-failure-page runs this page without root, and kills the node while the client writes.
instead 'qemu-img convert' 'qemu-img convert -n data nbd:unix:disk.sock'
before 'kill -9' disown
settles 'sleep 5; sheep status'
settles 'qemu-img compare'
