package PVE::INotify;

# A stand-in for Proxmox VE's module.

use v5.36;

use Sys::Hostname qw(hostname);

sub nodename() { return hostname() }

1;
