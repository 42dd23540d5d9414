# shellcheck shell=bash disable=SC2154
# For the tests that follow the manual's pages on backups and mirrors.

# open_cluster ADDRESS starts a cluster of one node, in a stage of the manual.
open_cluster() {
  ip addr replace "$1/32" dev lo
  spawn sheep daemon "/srv/$1" --insecure --listen "$1" --join "$1" --nbd off >"$W/$1.log" 2>&1
  wait_until 120 sheep cluster format -f --copies 1 --pgs 4 -a "$1" && sheep cluster wait --available -a "$1"
}

# commands_only drops the prompts and the output from a block, if it has any.
commands_only() { awk '/^\$ / { console = 1; print substr($0, 3) } !console'; }
