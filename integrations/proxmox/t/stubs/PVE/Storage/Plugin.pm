package PVE::Storage::Plugin;

# A stand-in for Proxmox VE's base class.

use v5.36;

our @SHARED_STORAGE;

sub find_free_diskname($class, $storeid, $scfg, $vmid, @) {
    my $images = $class->list_images($storeid, $scfg, $vmid);
    my %taken = map { $_ => 1 } map { $_->{volid} =~ /-disk-(\d+)\z/ } @$images;
    my $number = 0;
    $number++ while $taken{$number};
    return "vm-$vmid-disk-$number";
}

1;
