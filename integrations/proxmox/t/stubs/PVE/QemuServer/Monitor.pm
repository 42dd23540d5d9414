package PVE::QemuServer::Monitor;

# A stand-in for Proxmox VE's module. Tests enter their guests in %GUESTS.

use v5.36;

our %GUESTS;

sub mon_cmd($vmid, $command, %arguments) {
    delete $arguments{timeout};
    return $GUESTS{$vmid}->qmp($command, %arguments);
}

1;
