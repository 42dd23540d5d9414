# The .deb and the .rpm. scripts/package runs nfpm in a directory that has the output of
# scripts/packaging/tree, and the source tree as "source".
name: sheepdog
version: ${PACKAGE_VERSION}
version_schema: none
arch: ${PACKAGE_ARCH}
section: admin
priority: optional
maintainer: Sheepdog maintainers <maintainers@sheepdog.invalid>
homepage: https://github.com/sheepdog-go/sheepdog
license: Apache-2.0
description: |-
  replicated block store for virtual machines
  Sheepdog turns Linux machines with drives into one pool of virtual disks.
  Several machines keep each disk, and every machine exports it over NBD.

  This package has the node and command line (sheep) and the server for
  single disks (sheep-nbd).
contents:
  - {src: usr, dst: /usr, type: tree}
  - {dst: /etc/sheepdog, type: dir, file_info: {mode: 0755}}
  # libvirt runs the hooks in qemu.d after the user's own, /etc/libvirt/hooks/qemu.
  - src: source/integrations/libvirt/qemu
    dst: /etc/libvirt/hooks/qemu.d/sheepdog
    type: config|noreplace
    file_info: {mode: 0755}

  - {packager: deb, src: units/*, dst: /lib/systemd/system/}
  - {packager: deb, src: _sheep, dst: /usr/share/zsh/vendor-completions/_sheep}
  - packager: deb
    src: source/scripts/debian/needrestart.conf
    dst: /etc/needrestart/conf.d/sheepdog.conf
    type: config
    file_info: {mode: 0644}
  - packager: deb
    src: source/integrations/libvirt/apparmor
    dst: /etc/apparmor.d/abstractions/libvirt-qemu.d/sheepdog
    type: config
    file_info: {mode: 0644}
  - packager: deb
    src: source/integrations/libvirt/apparmor-include
    dst: /usr/share/sheepdog/apparmor-include
    file_info: {mode: 0755}
  - packager: deb
    src: source/scripts/debian/copyright
    dst: /usr/share/doc/sheepdog/copyright
    file_info: {mode: 0644}
  - packager: deb
    src: source/scripts/debian/lintian-overrides
    dst: /usr/share/lintian/overrides/sheepdog
    file_info: {mode: 0644}

  - {packager: rpm, src: units/*, dst: /usr/lib/systemd/system/}
  - {packager: rpm, src: _sheep, dst: /usr/share/zsh/site-functions/_sheep}
  - packager: rpm
    src: source/LICENSE
    dst: /usr/share/licenses/sheepdog/LICENSE
    type: license
    file_info: {mode: 0644}
overrides:
  deb:
    recommends: [e2fsprogs]
    suggests: [qemu-utils, curl, xz-utils, libnbd-bin, bash-completion]
    scripts:
      postinstall: source/scripts/debian/postinst
      preremove: source/scripts/debian/prerm
      postremove: source/scripts/debian/postrm
  rpm:
    depends: [/bin/sh, coreutils, grep, sed]
    recommends: [e2fsprogs, util-linux]
    suggests: [qemu-img, curl, xz, libnbd, bash-completion]
    scripts: {postinstall: rpm/postinst, preremove: rpm/prerm, postremove: rpm/postrm}
rpm:
  buildhost: localhost # the same commit gives the same bytes
