# shellcheck shell=bash disable=SC2154 # lib.sh sets repo and W
# The package sheepdog-pve, unpacked, with stand-ins for the modules and programs of Proxmox VE.
plugin=$repo/integrations/proxmox

install_plugin() {
  "$plugin/package" "$W" && dpkg-deb -x "$W"/sheepdog-pve_*_all.deb "$W/package" &&
    ln -s package/usr/share/perl5 "$W/lib" && ln -s "$plugin/t" "$W/t"
}
export PERL5LIB=$W/lib:$plugin/t/stubs TEST_HOOK=$W/package/usr/libexec/sheepdog/freeze-proxmox
PATH=$W/package/usr/sbin:$plugin/t/stubs/bin:$PATH

# new_installation DIR: a directory that stands for /etc/pve.
new_installation() {
  mkdir -p "$1"/{nodes/host/{qemu-server,lxc},firewall} && ln -s nodes/host/{qemu-server,lxc} "$1" &&
    echo thawed >"$1/agent"
}
