package PVE::Storage::Custom::Sheepdog::Qemu;

# What the plugin has to know about qemu-server and its guests, beyond the storage API.

use v5.36;

use Exporter qw(import);
use List::Util qw(any uniq);

use PVE::Storage::Custom::Sheepdog::Cluster qw(wait_until);

our @EXPORT_OK = qw(needs_file_name resize_online);

our $DIR = '/run/qemu-server';    # has VMID.qmp for each running guest

# Reports whether qemu-server is writing a -drive option for a live restore or a live import. There
# it passes the path as file.file.filename, where QEMU accepts no URI. The storage API has no hint
# for that, so the callers are inspected. Guests from machine version 10 on use -blockdev instead.
sub needs_file_name() {
    my %callers;
    for (my $depth = 1; my $name = (caller($depth))[3]; $depth++) {
        $callers{$1} = 1 if $name =~ /\APVE::QemuServer::(\w+)\z/;
    }
    return $callers{print_drive_commandline_full}
        && ($callers{pbs_live_restore} || $callers{live_import_from_files});
}

my sub monitor($vmid, @command) {
    require PVE::QemuServer::Monitor;
    return PVE::QemuServer::Monitor::mon_cmd($vmid, @command);
}

# Returns the guest that is connected to a socket, and the names of its block nodes for it. That is
# usually the volume's owner, but a guest's configuration may name any volume.
my sub find_guest($socket, $owner) {
    my $dir;
    my @running = opendir($dir, $DIR) ? map { /\A(\d+)\.qmp\z/ } readdir($dir) : ();
    for my $vmid (uniq($owner, sort @running)) {
        my $all = eval { monitor($vmid, 'query-named-block-nodes') } or next;
        my @nodes = grep { $_->{drv} eq 'nbd' && index($_->{file}, $socket) >= 0 } @$all;
        return ($vmid, map { $_->{'node-name'} } @nodes) if @nodes;
    }
    return;
}

# Calls $resize, which closes the server's connections, and waits until the guest has new ones.
# QEMU learns a size only when it connects, and it connects again only for a request. Proxmox VE
# sends block_resize right after this, so an idle guest's QEMU is made to read.
sub resize_online($server, $volname, $owner, $resize) {
    my ($vmid, @nodes) = find_guest($server->path, $owner)
        or die "volume '$volname' is in use, but no guest on this host reports it\n";

    # QEMU names the nodes of -drive itself. They have no reconnect delay, and would fail requests.
    die "the guest cannot reconnect to '$volname': shut it down, then resize the disk\n"
        if any { /\A#/ } @nodes;

    my %old = map { $_ => 1 } $server->connections;
    $resize->();
    wait_until(60, sub {
        my $closed = !any { $old{$_} } $server->connections;
        monitor($vmid, 'human-monitor-command', 'command-line' => qq{qemu-io $_ "read -q 0 512"},
            timeout => 60) for @nodes;
        return $closed;
    }) or die "the guest did not reconnect to '$volname': it gets the new size at its next start\n";
    return;
}

1;
