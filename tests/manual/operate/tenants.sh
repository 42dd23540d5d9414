# shellcheck shell=bash
installed 3 --pgs 64
sheep vdi create debian 10G
sheep vdi snapshot debian -s v1
fails 'sheep vdi create acme.big'
settles 'sheep tenant list'
