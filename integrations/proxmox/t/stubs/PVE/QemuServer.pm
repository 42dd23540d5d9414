package PVE::QemuServer;

# A stand-in for the start of a guest with -drive. The plugin depends on the names of these
# functions, and on their order: a live restore asks for the path before the activation.

use v5.36;

use PVE::JSONSchema;

my $plugin = 'PVE::Storage::Custom::SheepdogPlugin';

# copy-on-read stands for alloc-track, a driver that only Proxmox's QEMU has.
sub print_drive_commandline_full($scfg, $storeid, $volname, $id = 'disk', $restores = 0) {
    my $path = $plugin->path($scfg, $volname, $storeid);
    return "file=$path,if=none,id=$id,format=raw,cache=none,aio=threads,detect-zeroes=on"
        if !$restores;
    return "if=none,id=disk,cache=none,format=copy-on-read,file.driver=raw,"
        . "file.file.filename=$path";
}

sub pbs_live_restore($scfg, $storeid, $volname) {
    my $drive = print_drive_commandline_full($scfg, $storeid, $volname, 'disk', 1);
    $plugin->activate_volume($storeid, $scfg, $volname);
    return $drive;
}

sub qemu_driveadd($guest, @arguments) {
    my $drive = print_drive_commandline_full(@arguments);
    return $guest->qmp('human-monitor-command', 'command-line' => qq{drive_add auto "$drive"});
}

my sub print_ovmf_drive_commandlines($scfg, $storeid, $volname) {
    my $path = $plugin->path($scfg, $volname, $storeid);
    return "if=pflash,unit=1,id=efi,format=raw,file=$path,size=131072";
}

sub efi_drive(@arguments) { return print_ovmf_drive_commandlines(@arguments) }

# As in the original, the parser checks no list of allowed values.
sub parse_vm_config($file, $text, $strict) {
    die "got strange filename '$file'\n" if $file !~ m{/qemu-server/\d+\.conf\z};
    die "unable to parse value\n" if $strict && $text =~ /^(?:cores: \D|future:|\w+: .*,future=)/m;
    return {};
}

sub json_config_properties($properties) {
    return { %$properties, keyboard => { enum => [qw(de en-us)] } };
}

1;
