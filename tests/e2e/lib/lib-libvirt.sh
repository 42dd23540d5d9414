# libvirt for the stories.

# libvirt N: a libvirtd on node N's host, with folders of its own.
libvirt() {
  local dir=$W/lv$1; mkdir -p "$dir"/{etc/hooks/qemu.d,lib,cache,log/qemu,profile}
  cp "$repo/integrations/libvirt/qemu" "$dir/etc/hooks/qemu.d/sheepdog"
  echo "export SHEEP_ADDRESS=$(addr "$1")" >"$dir/profile/sheepdog.sh"
  # the users that libvirt-daemon-system makes, for this libvirtd alone
  { cat /etc/passwd; echo 'libvirt-qemu:x:64055:64055::/:/usr/sbin/nologin'; } >"$dir/passwd"
  { cat /etc/group; echo 'libvirt-qemu:x:64055:'; } >"$dir/group"
  printf '%s\n' "unix_sock_dir = \"$dir\"" 'auth_unix_rw = "none"' "host_uuid = \"00000000-1111-2222-3333-00000000000$1\"" >"$dir/etc/libvirtd.conf"
  printf '%s\n' 'security_driver = "none"' 'user = "root"' 'group = "root"' 'namespaces = []' 'cgroup_controllers = []' \
    'remember_owner = 0' 'dynamic_ownership = 0' 'stdio_handler = "file"' >"$dir/etc/qemu.conf"
  spawn $(inside "$1") unshare --mount --uts bash -c '
    hostname "host$2" && mount -t tmpfs tmpfs /run && mkdir -p /run/sheepdog /var/lib/libvirt /var/cache/libvirt /var/log/libvirt || exit 1
    ln -s "$3" /run/sheepdog/nbd.sock
    mount --bind "$1/passwd" /etc/passwd; mount --bind "$1/group" /etc/group
    mount --bind "$1/etc" /etc/libvirt; mount --bind "$1/profile" /etc/profile.d
    for d in lib cache log; do mount --bind "$1/$d" "/var/$d/libvirt"; done
    exec libvirtd -f "$1/etc/libvirtd.conf"' - "$dir" "$1" "$(node_socket "$1")" >"$W/libvirt$1.log" 2>&1
}
there() { echo "qemu+unix:///system?socket=$W/lv$1/libvirt-sock"; }
vir() { local n=$1; shift; timeout 120 virsh -q -c "$(there "$n")" "$@"; }
