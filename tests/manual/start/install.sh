# shellcheck shell=bash
installed 3 --pgs 64
