# shellcheck shell=bash
installed 2 --copies 2 --pgs 64
machine 3 --witness
joined 3
