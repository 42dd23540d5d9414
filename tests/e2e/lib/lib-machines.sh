# Fresh Debian machines that follow the manual's commands. Needs root, net_up and rig/make-root.
# A machine is an overlay on the fresh root, with its own network, processes, mounts and /dev/sdb.
init=() loops=() installs=0
declare -A drives=()
story_cleanup() { [ ${#loops[@]} = 0 ] || losetup -d "${loops[@]}"; }

# machine N FILE...: installs and boots machine N, with these files in /srv. If it has run before,
# it keeps its /dev/sdb.
machine() {
  local n=$1 dir=$W/system$((installs += 1)); shift
  mkdir -p "$dir"/{upper/{srv,dev,run/systemd/system},work,top}
  install -D "$rig_src/systemctl" "$dir/upper/usr/local/bin/systemctl"
  cp -r "$@" "$dir/upper/srv/"
  ln -sf "$dir/upper/var/log/sheep.service.log" "$W/n$n.log"
  ip -n "${NET}h$n" addr replace "10.0.0.$n/24" dev eth0
  spawn $(inside "$n") unshare --mount --pid --kill-child sh -ec '
    mount -t overlay -o "lowerdir=$1,upperdir=$0/upper,workdir=$0/work" root "$0/top"
    mount -t proc proc "$0/top/proc"
    exec chroot "$0/top" bash -c "trap exit TERM; touch /run/up; sleep infinity & wait"' "$dir" "$RIG/debian12"
  wait_until 30 test -e "$dir/upper/run/up" && init[$n]=$(pgrep -P "$spawned") || return
  if [ -n "${drives[$n/sdb]:-}" ]; then plug "$n" sdb "${drives[$n/sdb]}"; else new_drive "$n" sdb; fi || return
  at "$n" 'groupadd --system kvm' # as udev does on a true machine
  at "$n" 'echo "DPkg::Path \"$PATH\";" >/etc/apt/apt.conf.d/stand-in'
}
# new_drive N NAME: an empty drive as /dev/NAME of machine N.
new_drive() {
  local file=$W/drive${#loops[@]} loop
  truncate -s 2G "$file" && loop=$(losetup -f --show "$file") || return
  loops+=("$loop"); plug "$1" "$2" "$loop"
}
plug() { drives[$1/$2]=$3; cp -a --remove-destination "$3" "$(files_of "$1")/dev/$2"; }
switch_off() { kill -9 "${init[$1]}"; wait_until 60 gone "${init[$1]}"; }

# at N SCRIPT: in a shell of machine N.
at() { $(shell_of "$1") "cd /srv; $2"; }
shell_of() { echo "nsenter -t ${init[$1]} --mount --net --pid --root --wd env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin bash -ec"; }
# agree_at N SCRIPT: the same on a terminal, at which somebody answers "yes".
agree_at() { echo yes | script="cd /srv; $2" SHELL=/bin/sh script -qec "$(shell_of "$1") \"\$script\"" /dev/null; }
files_of() { echo "/proc/${init[$1]}/root"; } # machine N's file system, seen from outside
everywhere() { at 1 "$1" && at 2 "$1" && at 3 "$1"; }
status_is() { at 1 "sheep cluster info | grep '^Cluster status: $1'"; }

# page HEADING: the commands in that section of the page $manual. block HEADING N: their Nth block.
manual=start/install
section() { sed -n "/^##* $1\$/,/^##/p" "$repo/docs/$manual.md"; }
page() { section "$1" | sed -n 's/^    //p' | grep . || echo false; }
block() { section "$1" | sed -n 's/^    //p;t;s/.*//p' | awk -v RS= "NR == $2" | grep . || echo false; }
