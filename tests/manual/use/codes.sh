# shellcheck shell=bash
installed 3 --pgs 16
head -c 16M /dev/urandom >debian.img
fails 'sheep vdi create archive'
