# shellcheck shell=bash
installed 3 --pgs 64
settles "sheep status"
