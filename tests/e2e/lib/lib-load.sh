# Load from fio, and its results. Source it after lib.sh.
# shellcheck shell=bash
# needs: fio
# shellcheck disable=SC2154 # lib.sh sets lib_dir
. "$lib_dir/lib-cgroup.sh"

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

# starve PERCENT LOOPS [PID...]: the processes share so much of a processor with so many endless
# loops, until feed is called. At 3.3 % for each loop, that is like two processors at a load of 60.
# Call starved_down from story_cleanup.
starve() {
  starved=$(cgroup_of cpu)
  cgroup_up cpu "${@:3}" && limit_processors "$1" || return 1
  loops=()
  for _ in $(seq "$2"); do
    spawn sh -c "echo \$\$ >$starved/cgroup.procs && while :; do :; done"
    # shellcheck disable=SC2154 # spawn sets it
    loops+=("$spawned")
  done
}
feed() { kill "${loops[@]}"; limit_processors 0; }
starved_down() { cgroup_down cpu; }
