# Load from fio, and its results. Source it after lib.sh.
# shellcheck shell=bash

# fio_job NAME FLAG...: runs a job, and keeps its result under NAME.
fio_job() {
  timeout 1800 fio --name="$1" --randrepeat=0 --output-format=json --output="$W/$1.json" "${@:2}" >&2
}

# fio_result NAME FILTER: a jq filter on that result.
fio_result() { sed -n '/^{/,$p' "$W/$1.json" | jq -r ".jobs[0] | $2"; }
fio_rate() { fio_result "$1" '.read.iops + .write.iops | floor'; }
fio_requests() { fio_result "$1" '.read.total_ios + .write.total_ios'; }
fio_longest_ms() { fio_result "$1" '[.read.clat_ns.max, .write.clat_ns.max] | max / 1e6 | floor'; }

# outages: how often a node has logged that the cluster is degraded or waits.
outages() { cat "$W"/n?.log | grep -cE 'status="?(degraded|waiting)'; }
