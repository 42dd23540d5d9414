# shellcheck shell=bash
installed 3 --pgs 64
sheep vdi create vm1 20G
instead 'sheep cluster rotate-ca' 'sheep cluster rotate-ca -f'
