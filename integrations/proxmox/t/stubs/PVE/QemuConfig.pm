package PVE::QemuConfig;

# A stand-in for Proxmox VE's module.

use v5.36;

sub config_file($class, $vmid) { return "$ENV{TEST_PVE}/qemu-server/$vmid.conf" }

sub lock_config($class, $vmid, $code) { return $code->() }

1;
