package PVE::Storage::Custom::Sheepdog::Qemu;

# What the plugin has to know about qemu-server and its guests, beyond the storage API.

use v5.36;

use Digest::SHA qw(sha256_hex);
use Exporter qw(import);
use JSON::PP;
use List::Util qw(all any uniq);

use PVE::Storage::Custom::Sheepdog::Cluster qw(untaint wait_until);
use PVE::Storage::Custom::Sheepdog::Definition qw(contents);

our @EXPORT_OK = qw(drive_name guest_uses needs_file_name readers resize_online writes_drive);

our $DIR = '/run/qemu-server';    # has VMID.qmp and VMID.pid for each running guest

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

# Returns the names of a guest's block nodes for a server, whether or not they are connected. $@
# has the monitor's error.
my sub nodes($vmid, $server) {
    my $all = eval { monitor($vmid, 'query-named-block-nodes') } or return;
    return map { $_->{'node-name'} }
        grep { $_->{drv} eq 'nbd' && index($_->{file}, $server->stem) >= 0 } @$all;
}

my sub running() {
    opendir(my $dir, $DIR) or return;
    return sort map { /\A(\d+)\.qmp\z/ } readdir($dir);
}

my sub mentions($vmid, $text) {
    my $file = "$PVE::Storage::Custom::Sheepdog::Definition::DIR/qemu-server/$vmid.conf";
    open(my $config, '<', $file) or return 0;
    return any { index($_, $text) >= 0 } <$config>;
}

# Reports whether a guest runs here with a server's volume. Every stop of a guest asks this, so only
# the owner and guests that name the volume are asked. One that does not answer in time may have it.
sub guest_uses($server) {
    my ($volname, $owner) = $server->stem =~ m{/((?:vm|base)-(\d+)-[^/]*)-\w+\.\z} or return 0;
    for my $vmid (grep { $_ eq $owner || mentions($_, $volname) } running()) {
        my @nodes = nodes($vmid, $server);
        return 1 if @nodes || $@ =~ /timeout/;
    }
    return 0;
}

# Returns the pid files of the guests that have a volume only as a read-only disk or a CD, and
# whether no other guest has it. A guest that is migrating here still belongs to its source.
sub readers($volid) {
    my ($etc, $others, @files) = $PVE::Storage::Custom::Sheepdog::Definition::DIR;
    for my $host ($etc, map { "$etc/nodes/" . untaint($_) } $ENV{PVE_MIGRATED_FROM} // ()) {
        opendir(my $dir, "$host/qemu-server") or next;
        for my $vmid (map { /\A(\d+)\.conf\z/a } readdir($dir)) {
            my $current = (contents("$host/qemu-server/$vmid.conf") // '') =~ s/^\[.*//msr;
            my @drives = $current =~ /^(\w+:.*[ ,=]\Q$volid\E(?:,.*)?)$/mg or next;
            my $reads = all { /[ ,](?:ro=(?:1|on|yes|true)|media=cdrom)(?:,|\z)/ } @drives;
            $reads ? push(@files, "$DIR/$vmid.pid") : $others++;
        }
    }
    return ([uniq(@files)], @files && !$others);
}

# Returns the guest that uses a server, and the names of its block nodes for it. That is usually the
# volume's owner, but a guest's configuration may name any volume.
my sub find_guest($server, $owner) {
    for my $vmid (uniq($owner, running())) {
        my @nodes = nodes($vmid, $server);
        return ($vmid, @nodes) if @nodes;
    }
    return;
}

# Calls $resize, which closes the server's connections, and waits until the guest has new ones.
# QEMU learns a size only when it connects, and it connects again only for a request. Proxmox VE
# sends block_resize right after this, so an idle guest's QEMU is made to read.
sub resize_online($server, $volname, $owner, $resize) {
    my ($vmid, @nodes) = find_guest($server, $owner)
        or die "volume '$volname' is in use, but no guest on this host reports it\n";

    # QEMU names a node itself if it got a URI, as from an older plugin. Such a node has no
    # reconnect delay, and would fail requests.
    die "the guest cannot reconnect to '$volname': shut it down, then resize the disk\n"
        if any { /\A#/ } @nodes;

    my $read = sub {
        monitor($vmid, 'human-monitor-command', 'command-line' => qq{qemu-io $_ "read -q 0 512"},
            timeout => 60) for @nodes;
    };
    $read->() if !$server->connections;
    my %old = map { $_ => 1 } $server->connections;
    $resize->();
    wait_until(60, sub {
        my $closed = !any { $old{$_} } $server->connections;
        $read->();
        return $closed;
    }) or die "the guest did not reconnect to '$volname': it gets the new size at its next start\n";
    return;
}

1;
