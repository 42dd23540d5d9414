package PVE::Storage::Custom::Sheepdog::Qemu;

# What the plugin has to know about qemu-server and its guests, beyond the storage API.

use v5.36;

use Digest::SHA qw(sha256_hex);
use Exporter qw(import);
use JSON::PP;
use List::Util qw(any uniq);

use PVE::Storage::Custom::Sheepdog::Cluster qw(wait_until);

our @EXPORT_OK = qw(drive_name needs_file_name resize_online writes_drive);

our $DIR = '/run/qemu-server';    # has VMID.qmp for each running guest

# Reports whether one of these functions of qemu-server is among the callers. The storage API has no
# hint for what a path is needed. A lexical function has no package in its name.
my sub called_by(@names) {
    for (my $depth = 1; my $caller = (caller($depth))[3]; $depth++) {
        return 1 if any { $caller =~ /\A(?:PVE::QemuServer::(?:\w+::)?)?$_\z/ } @names;
    }
    return 0;
}

# Reports whether qemu-server is writing a -drive option. Guests from machine version 10 on use
# -blockdev instead.
sub writes_drive() {
    return called_by(qw(print_drive_commandline_full print_ovmf_drive_commandlines));
}

# Reports whether that option is for a live restore or a live import. There qemu-server passes the
# path as file.file.filename, where QEMU accepts no URI.
sub needs_file_name() {
    return called_by('print_drive_commandline_full')
        && called_by(qw(pbs_live_restore live_import_from_files));
}

# Returns a value for file= of -drive that stands for these block options: a URI cannot carry a
# reconnect delay. Commas are doubled, as -drive demands. The quotes are single ones, since
# qemu-server puts the whole option between double ones for a hot plug.
sub drive_name($options) {
    state $count = 0;
    my $unique = sha256_hex(join(' ', $options->{server}{path}, $$, time, $count++));
    my $file = { %$options, 'node-name' => sprintf('sheepdog-%.20s', $unique) };
    my $json = JSON::PP->new->canonical->encode({ driver => 'raw', file => $file });
    return 'json:' . ($json =~ tr/"/'/r =~ s/,/,,/gr);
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

    # QEMU names a node itself if it got a URI, as from an older plugin. Such a node has no
    # reconnect delay, and would fail requests.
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
