package PVE::Cluster;

# A stand-in for Proxmox VE's module. The directory TEST_PVE stands for /etc/pve, and its file
# .members has the form of the original.

use v5.36;

use JSON::PP qw(decode_json);

use PVE::Storage::Custom::Sheepdog::Definition qw(contents);

sub cfs_update(@) {
    ($PVE::Storage::Custom::Sheepdog::Definition::DIR) = $ENV{TEST_PVE} =~ /(.+)/;
    return;
}

sub check_cfs_quorum() { return 1 }

sub get_members() { return decode_json(contents("$ENV{TEST_PVE}/.members") // '{}')->{nodelist} }

1;
