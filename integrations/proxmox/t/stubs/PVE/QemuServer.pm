package PVE::QemuServer;

# A stand-in for the start of a guest with -drive during a live restore. The plugin depends on the
# names of these functions, and on their order: the path is asked for before the activation.

use v5.36;

my $plugin = 'PVE::Storage::Custom::SheepdogPlugin';

# copy-on-read stands for alloc-track, a driver that only Proxmox's QEMU has.
sub print_drive_commandline_full($scfg, $storeid, $volname) {
    my $path = $plugin->path($scfg, $volname, $storeid);
    return "if=none,id=disk,cache=none,format=copy-on-read,file.driver=raw,"
        . "file.file.filename=$path";
}

sub pbs_live_restore($scfg, $storeid, $volname) {
    my $drive = print_drive_commandline_full($scfg, $storeid, $volname);
    $plugin->activate_volume($storeid, $scfg, $volname);
    return $drive;
}

1;
