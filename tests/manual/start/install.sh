# shellcheck shell=bash
installed 3
settles "sheep status"
