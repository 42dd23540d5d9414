# shellcheck shell=bash disable=SC2154,SC2034,SC2004,SC2046 # lib.sh has the variables
# Two nodes on a direct cable and a witness, as the manual sets them up. Needs lib-networks.sh.

# pair_hosts N: N hosts. The first two have the cable, and the third is the witness.
pair_hosts() {
  PEERS=2 net_up "$1"
  node_flags[1]="--name one --peer-listen 10.78.0.0/24"
  node_flags[2]="--name two --peer-listen 10.78.0.0/24"
  node_flags[3]="--name witness --witness"
}

all_well() { on "${1:-1}" cluster wait --healthy --timeout 5s && on "${1:-1}" cluster info | grep -qx 'Cluster status: running'; }

longest_request() { sed -nE 's/^NBD-END .* longest-request=([0-9.]+).*/\1/p' "$1"; }

# resumes NAME COMMAND...: the command breaks something under a writer of $W/w.sock.
resumes() {
  local name=$1
  shift
  writer_start
  "$@"
  sleep 8
  check "$name: the client sees no error" writer_stop
  echo "    $name: the longest request took $(longest_request "$W/witness.log") s"
  check "$name: writes resume within 5 s" below "$(longest_request "$W/witness.log")" 5
}
