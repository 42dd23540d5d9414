# shellcheck shell=bash
installed 3 --pgs 64
sheep vdi create vm1 20G
head -c 20M /dev/urandom | sheep vdi write vm1
