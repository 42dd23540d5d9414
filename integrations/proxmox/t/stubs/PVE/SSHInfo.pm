package PVE::SSHInfo;

# A stand-in for Proxmox VE's module. It takes ssh from the PATH, where tests have their own.

use v5.36;

sub get_ssh_info($node) { return { name => $node } }

sub ssh_info_to_command($info) { return ['ssh', "root\@$info->{name}"] }

1;
