# shellcheck shell=bash disable=SC2154,SC2034
# A machine with several users and a container, and another machine beside it.
# needs: root setpriv unshare nsenter ip

# callers_up makes them. Each array has the words before a command of that caller. This machine is
# 10.77.0.1, and the container lacks the directory $W/files.
callers_up() {
  net_up 1
  chmod 755 "$W"
  install -D -t "$W/public" "$SHEEP_BIN"/{sheep,sheep-nbd}
  PATH=$W/public:$PATH
  mkdir -m 755 "$W/files"
  root=(nsenter "--net=/run/netns/${NET}h1" env -u SUDO_UID HOME=/nonexistent)
  own=("${root[@]}" setpriv --reuid 65533 --regid 65533 --clear-groups)
  other=("${root[@]}" setpriv --reuid 65534 --regid 65534 --clear-groups)
  remote=(nsenter "--net=/run/netns/${NET}h2" setpriv --reuid 65534 --regid 65534 --clear-groups)
  # shellcheck disable=SC2016
  container=("${root[@]}" unshare -mpf --mount-proc sh -c
    'mount -t tmpfs none "$0" && exec setpriv --bounding-set -all --inh-caps -all --no-new-privs "$@"' "$W/files")
  (umask 077 && { printf SECRET && head -c 1048570 /dev/zero; } >"$W/secret.img")
}

# fill COMMAND...: with these words before sheep, makes the VDI db and its snapshot s.
fill() {
  wait_until 60 "$@" sheep vdi create db 1M && "$@" sheep vdi write db <"$W/secret.img" && "$@" sheep vdi snapshot db -s s
}

# listens PORT: on this machine.
listens() { "${root[@]}" ss -Hltn "sport = :$1" | grep -q .; }
