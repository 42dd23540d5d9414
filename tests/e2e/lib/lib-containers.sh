# shellcheck shell=bash
# shellcheck disable=SC2154,SC2016 # lib.sh has the variables, and other shells expand the quoted ones
# Containers with the host's network, other users, and a machine's configuration. Call machine_up first.
# needs: root unshare setpriv

# shellcheck disable=SC2034 # for the tests
nobody=(setpriv --reuid 65534 --regid 65534 --clear-groups env HOME=/nonexistent)
powerless=(setpriv --bounding-set -all --inh-caps -all)
cgroups=$(findmnt -fnt cgroup2 -o TARGET)/sheepdog-test-${W##*.}

# machine_up gives the test its own /etc and /var/lib, and programs that all users can run. It needs a
# mount namespace of its own.
machine_up() {
  chmod 711 "$W" && mkdir -m 755 "$W"/{etc,programs} "$W/etc.work" &&
    install "$SHEEP_BIN"/sheep{,-nbd} "$W/programs" && PATH=$W/programs:$PATH &&
    mount -t overlay -o "lowerdir=/etc,upperdir=$W/etc,workdir=$W/etc.work" etc /etc &&
    mount -t tmpfs -o mode=755 lib /var/lib && rm -rf /etc/sheepdog && mkdir /etc/sheepdog
}

# configure LISTEN DIR names the machine's node, as the package does.
configure() { printf 'SHEEP_OPTIONS=--listen %s\nSHEEP_DIRS=%s\n' "$1" "$2" >/etc/sheepdog/sheep.conf; }

# "${in_cgroup[@]}" NAME COMMAND...: in a control group of version 2, as each real container is.
has_cgroups() { [ -w "${cgroups%/*}/cgroup.procs" ]; }
in_cgroup=(bash -ec 'mkdir -p "$0/$1"; echo 0 >"$0/$1/cgroup.procs"; exec "${@:2}"' "$cgroups")
has_cgroups || in_cgroup=(bash -c 'exec "${@:2}"' -)

# container COMMAND...: as user 0, with its own processes, without capabilities and without /var/lib.
container() {
  unshare -mpf --kill-child --mount-proc sh -ec 'mount -t tmpfs none /var/lib; exec "$@"' - \
    "${in_cgroup[@]}" container "${powerless[@]}" "$@"
}

story_cleanup() {
  local procs
  for procs in "$cgroups"/*/cgroup.procs; do
    [ -e "$procs" ] || return 0
    xargs -r kill -9 <"$procs"
    wait_until 10 rmdir "${procs%/*}"
  done
  rmdir "$cgroups"
}
