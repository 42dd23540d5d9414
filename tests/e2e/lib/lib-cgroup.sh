# Control groups that limit processor time and writes, with cgroup v1 or v2. Source it after lib.sh.
# A test that uses them needs cgroup-cpu or cgroup-io.
# shellcheck shell=bash

cgroup_is_v2() { [ -e /sys/fs/cgroup/cgroup.controllers ]; }

# cgroup_of cpu|io prints the directory of this test's group. In v2 it is the same for both, and
# lies below the root, because a group with processes cannot limit its children.
cgroup_of() {
  local parent=
  if ! cgroup_is_v2; then
    case $1 in
      cpu) parent=/cpu$(awk -F: '$2 ~ /(^|,)cpu(,|$)/ { print $3 }' /proc/self/cgroup) ;;
      io) parent=/blkio ;;
    esac
  fi
  echo "/sys/fs/cgroup$parent/sheepdog-test-${W##*.}"
}

# cgroup_up cpu|io [PID...] makes that group, and moves the processes there.
cgroup_up() {
  local group pid
  group=$(cgroup_of "$1")
  ! cgroup_is_v2 || echo "+$1" >/sys/fs/cgroup/cgroup.subtree_control || return
  mkdir -p "$group" || return
  shift
  for pid; do echo "$pid" >"$group/cgroup.procs" || return; done
}

cgroup_down() { [ ! -d "$(cgroup_of "$1")" ] || wait_until 20 rmdir "$(cgroup_of "$1")"; }

# limit_processors PERCENT; 0 lifts the limit. A limited group also gets 64 times the usual weight,
# or it would get even less than its limit on a busy machine.
limit_processors() {
  local group quota=$(($1 * 1000)) times=64
  group=$(cgroup_of cpu)
  [ "$1" != 0 ] || quota='' times=1
  if cgroup_is_v2; then
    echo "${quota:-max} 100000" >"$group/cpu.max" && echo $((100 * times)) >"$group/cpu.weight"
  else
    echo "${quota:--1}" >"$group/cpu.cfs_quota_us" && echo $((1024 * times)) >"$group/cpu.shares"
  fi
}

# limit_writes MAJOR:MINOR IOPS; 0 lifts the limit.
limit_writes() {
  if ! cgroup_is_v2; then
    echo "$1 $2" >"$(cgroup_of io)/blkio.throttle.write_iops_device"
  elif [ "$2" = 0 ]; then
    echo "$1 wiops=max" >"$(cgroup_of io)/io.max"
  else
    echo "$1 wiops=$2" >"$(cgroup_of io)/io.max"
  fi
}
