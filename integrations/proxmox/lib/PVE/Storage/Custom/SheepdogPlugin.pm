package PVE::Storage::Custom::SheepdogPlugin;

# Sheepdog as a shared storage of Proxmox VE. A volume is a VDI of the same name.
#
#   QEMU --unix socket--> sheep-nbd, one for each active volume --> all nodes
#
# Proxmox VE appends parameters from version to version, so every method accepts further ones.

use v5.36;

use base qw(PVE::Storage::Plugin);

use List::Util qw(any first min);
use Sys::Hostname qw(hostname);
use Time::Local qw(timegm_modern);

use PVE::Storage::Custom::Sheepdog::Cluster qw(address ask sheep token_digest token_file);
use PVE::Storage::Custom::Sheepdog::Server;

use constant {
    NEWEST_API => 15,
    BASE_TAG => '__base__',    # the snapshot of a template that linked clones begin with
    RECONNECT_SECONDS => 300,
};

my $VOLNAME = qr/(vm|base)-(\d+)-[\w.-]+/a;

push @PVE::Storage::Plugin::SHARED_STORAGE, 'sheepdog';

# Configuration

sub api(@) { return min(NEWEST_API, eval { PVE::Storage->APIVER } // NEWEST_API) }

sub type(@) { return 'sheepdog' }

sub plugindata(@) {
    return {
        content => [{ images => 1 }, { images => 1 }],
        format => [{ raw => 1 }, 'raw'],
        'sensitive-properties' => {},
    };
}

sub properties(@) {
    return {
        'sheepdog-address' => {
            description => 'Nodes of the Sheepdog cluster: HOST[:PORT],...',
            type => 'string',
        },
        'sheepdog-token-file' => {
            description => "File below /etc/pve/priv with an operator's token for a secure cluster.",
            type => 'string',
            pattern => '/\S+',
        },
        'sheepdog-copies' => {
            description => 'Number of copies of new volumes.',
            type => 'integer',
            minimum => 1,
        },
        'sheepdog-prefix' => {
            description => 'Word and dot before the names of the VDIs, such as "lab.".',
            type => 'string',
            pattern => '[A-Za-z0-9_]+\.',
        },
        'sheepdog-nbd-options' => {
            description => 'Further options of sheep-nbd, separated by blanks.',
            type => 'string',
        },
    };
}

sub options(@) {
    return {
        'sheepdog-prefix' => { optional => 1, fixed => 1 },
        map { $_ => { optional => 1 } }
            qw(sheepdog-address sheepdog-token-file sheepdog-copies sheepdog-nbd-options),
            qw(nodes disable content format shared bwlimit),
    };
}

# Names

# A linked clone keeps its data when its template is deleted. So its name does not mention a base.
sub parse_volname($class, $volname, @) {
    my ($name, $kind, $vmid) = $volname =~ /\A($VOLNAME)\z/
        or die "invalid volume name '$volname': use vm-VMID-NAME\n";
    return ('images', $name, $vmid, undef, undef, $kind eq 'base', 'raw');
}

my sub owner($volname) { return (__PACKAGE__->parse_volname($volname))[2] }

my sub is_base($volname) { return (__PACKAGE__->parse_volname($volname))[5] }

my sub vdi($scfg, $volname) {
    return ($scfg->{'sheepdog-prefix'} // '') . (__PACKAGE__->parse_volname($volname))[1];
}

my sub server(@names) { return PVE::Storage::Custom::Sheepdog::Server->new(@names) }

# Returns the rows of `sheep vdi list` for a volume and its snapshots.
my sub rows($scfg, $volname) { return ask($scfg, 'vdi list', vdi($scfg, $volname))->@* }

my sub row($scfg, $volname, $snap = undef) {
    return (first { $snap ? $_->{tag} eq $snap : $_->{kind} ne 's' } rows($scfg, $volname))
        // die "there is no " . ($snap ? "snapshot '$snap' of " : '') . "volume '$volname'\n";
}

my sub created($row) {
    my ($year, $month, @rest) = $row->{created} =~ /\A(\d+)-(\d+)-(\d+)T(\d+):(\d+):(\d+)/;
    my $east = $row->{created} =~ /([+-])(\d\d):(\d\d)\z/ ? "${1}60" * ($2 * 60 + $3) : 0;
    return timegm_modern(reverse(@rest), $month - 1, $year) - $east;
}

# The storage

sub activate_storage(@) { return 1 }

sub deactivate_storage(@) { return 1 }

my sub cluster_info($scfg) {
    my $info = ask($scfg, 'cluster info');
    die "the Sheepdog cluster is not ready: $info->{text}\n" if !@{ $info->{pools} // [] };
    return $info;
}

sub on_add_hook($class, $storeid, $scfg, @) {
    cluster_info($scfg) if !$scfg->{disable};
    return;
}

sub get_identity($class, $scfg, @) {
    return cluster_info($scfg)->{cluster} . '/' . ($scfg->{'sheepdog-prefix'} // '');
}

# Sizes are what guests can store: the nodes' bytes divided by the number of copies.
sub status($class, $storeid, $scfg, @) {
    local $PVE::Storage::Custom::Sheepdog::Cluster::TIMEOUT = 20;    # pvestatd waits for this
    my $info = cluster_info($scfg);
    my $copies = $scfg->{'sheepdog-copies'} // $info->{pools}[0]{copies};
    my ($total, $used, $free) = sheep($scfg, 'node info', '--raw') =~ /^Total (\d+) (\d+) (\d+)/m
        or die "sheep node info printed no total\n";
    my $active = $info->{state} =~ /\A(running|degraded)\z/ ? 1 : 0;
    return ((map { int($_ / $copies) } $total, $free, $used), $active);
}

sub list_images($class, $storeid, $scfg, $vmid = undef, $vollist = undef, @) {
    my $prefix = $scfg->{'sheepdog-prefix'} // '';
    my @images;
    for my $row (grep { $_->{kind} ne 's' } ask($scfg, 'vdi list')->@*) {
        my ($name, undef, $owner) = $row->{name} =~ /\A\Q$prefix\E($VOLNAME)\z/ or next;
        my $volid = "$storeid:$name";
        next if $vollist ? !any { $_ eq $volid } @$vollist : defined($vmid) && $owner ne $vmid;
        push @images, { volid => $volid, vmid => $owner, format => 'raw', ctime => created($row),
            $row->%{qw(size used)} };
    }
    return \@images;
}

# Active volumes

sub path($class, $scfg, $volname, $storeid, $snap = undef, @) {
    my $vmid = owner($volname);
    my $uri = "nbd+unix:///$volname?socket=" . server($storeid, $volname, $snap)->path;
    return wantarray ? ($uri, $vmid, 'images') : $uri;
}

sub qemu_blockdev_options($class, $scfg, $storeid, $volname, $machine = undef, $options = {}, @) {
    my $server = server($storeid, $volname, $options->{'snapshot-name'});
    return {
        driver => 'nbd',
        server => { type => 'unix', path => $server->path },
        export => $volname,
        'reconnect-delay' => RECONNECT_SECONDS,
    };
}

sub activate_volume($class, $storeid, $scfg, $volname, $snap = undef, @) {
    my ($vdi, $row) = (vdi($scfg, $volname), row($scfg, $volname, $snap));
    my $read_only = $snap || is_base($volname);    # so that several hosts can copy a template
    my @options = (split(' ', $scfg->{'sheepdog-nbd-options'} // ''),
        (map { "--token-file=$_" } token_file($scfg)),
        address($scfg), '-x', $volname, $read_only ? '-r' : ());
    my $identity = join(' ', $row->@{qw(vid created)}, token_digest($scfg));
    server($storeid, $volname, $snap)->start($snap ? "$vdi:$snap" : $vdi, $identity, @options);

    # qemu-server sets this on the target of a live migration. Any other second start is refused.
    return 1 if !$ENV{PVE_MIGRATED_FROM} || $read_only || $row->{multiWriter};
    sheep($scfg, 'vdi handover', '--to', hostname(), $vdi)
        if any { $_->{name} eq $vdi && !$_->{readOnly} } ask($scfg, 'vdi lock list')->@*;
    return 1;
}

sub deactivate_volume($class, $storeid, $scfg, $volname, $snap = undef, @) {
    my $server = server($storeid, $volname, $snap);
    my $ran = $server->pid;
    return 1 if !$server->stop || !$ran || $snap;

    # After a failed migration this host must not keep its right to take the disk over.
    my %ours = map { ("$_ " . hostname()) => 1 } 'awaits', "to sheep-nbd $ran on";
    eval {
        sheep($scfg, 'vdi handover', '--cancel', vdi($scfg, $volname))
            if any { $ours{ $_->{handover} // '' } } rows($scfg, $volname);
        1;
    } or warn $@;
    return 1;
}

# Ends this host's servers of a volume and its snapshots, and returns their rows.
my sub release($scfg, $storeid, $volname) {
    server($storeid, $volname)->stop or die "volume '$volname' is in use: stop its guest first\n";
    my @rows = rows($scfg, $volname);
    $_->stop for grep { $_->pid } map { server($storeid, $volname, $_->{tag}) } @rows;
    return @rows;
}

# Volumes

sub alloc_image($class, $storeid, $scfg, $vmid, $format, $name, $kib, @) {
    die "unsupported format '$format': use raw\n" if ($format // 'raw') ne 'raw';
    $name ||= $class->find_free_diskname($storeid, $scfg, $vmid, 'raw');
    die "invalid volume name '$name': use vm-$vmid-NAME\n" if $name !~ /\Avm-\Q$vmid\E-/;
    my @copies = map { ('--copies', $_) } $scfg->{'sheepdog-copies'} // ();
    sheep($scfg, 'vdi create', @copies, vdi($scfg, $name), sprintf('%.0f', $kib * 1024));
    return $name;
}

sub free_image($class, $storeid, $scfg, $volname, @) {
    sheep($scfg, 'vdi delete', '-f', '--with-snapshots', vdi($scfg, $volname))
        if release($scfg, $storeid, $volname);
    return undef;
}

# The rename comes last, so that no template lacks its snapshot.
sub create_base($class, $storeid, $scfg, $volname, @) {
    die "volume '$volname' is a template already\n" if is_base($volname);
    release($scfg, $storeid, $volname);
    $class->volume_snapshot_delete($scfg, $storeid, $volname, BASE_TAG);
    $class->volume_snapshot($scfg, $storeid, $volname, BASE_TAG);
    my $base = $volname =~ s/\Avm-/base-/r;
    sheep($scfg, 'vdi rename', vdi($scfg, $volname), vdi($scfg, $base));
    return $base;
}

sub clone_image($class, $scfg, $storeid, $volname, $vmid, $snap = undef, @) {
    die "a linked clone needs a template or a snapshot\n" if !$snap && !is_base($volname);
    my $name = $class->find_free_diskname($storeid, $scfg, $vmid, 'raw');
    sheep($scfg, 'vdi clone', '-s', $snap || BASE_TAG, vdi($scfg, $volname), vdi($scfg, $name));
    return $name;
}

sub rename_volume($class, $scfg, $storeid, $volname, $vmid, $name = undef, @) {
    $name ||= $class->find_free_diskname($storeid, $scfg, $vmid, 'raw');
    release($scfg, $storeid, $volname);
    sheep($scfg, 'vdi rename', vdi($scfg, $volname), vdi($scfg, $name));
    return "$storeid:$name";
}

sub volume_size_info($class, $scfg, $storeid, $volname, @) {
    my $row = row($scfg, $volname);
    return wantarray ? ($row->{size}, 'raw', $row->{used}, undef, created($row)) : $row->{size};
}

# QEMU learns a size only when it connects, and it connects again only for a request. Proxmox VE
# sends block_resize right after this, so an idle guest's QEMU is made to read.
my sub resize_online($scfg, $server, $volname, $size) {
    require PVE::QemuServer::Monitor;
    my $monitor = sub(@command) { PVE::QemuServer::Monitor::mon_cmd(owner($volname), @command) };
    my @nodes = map { $_->{'node-name'} }
        grep { $_->{drv} eq 'nbd' && index($_->{file}, $server->path) >= 0 }
        $monitor->('query-named-block-nodes')->@*;

    # QEMU names the nodes of -drive itself. They have no reconnect delay, and would fail requests.
    die "the guest cannot reconnect to '$volname': shut it down, then resize the disk\n"
        if !@nodes || any { /\A#/ } @nodes;

    my %old = map { $_ => 1 } $server->connections;
    sheep($scfg, 'vdi resize', '--reconnect', vdi($scfg, $volname), $size);
    PVE::Storage::Custom::Sheepdog::Server::wait_until(60, sub {
        my $closed = !any { $old{$_} } $server->connections;
        $monitor->('human-monitor-command', 'command-line' => qq{qemu-io $_ "read -q 0 512"},
            timeout => 60) for @nodes;
        return $closed;
    }) or die "the guest did not reconnect to '$volname': it gets the new size at its next start\n";
}

sub volume_resize($class, $scfg, $storeid, $volname, $size, $running = 0, $snap = undef, @) {
    die "a snapshot or a template cannot be resized\n" if $snap || is_base($volname);
    die "volume '$volname' cannot shrink\n" if $size < row($scfg, $volname)->{size};
    $size = sprintf('%.0f', $size);
    my $server = server($storeid, $volname);
    if ($running && $server->connections) {
        resize_online($scfg, $server, $volname, $size);
    } else {
        sheep($scfg, 'vdi resize', vdi($scfg, $volname), $size);
    }
    return 1;
}

my %FEATURES = (
    current => [qw(snapshot template copy sparseinit rename)],
    base => [qw(clone copy sparseinit)],
    snap => [qw(snapshot clone copy)],
);

sub volume_has_feature($class, $scfg, $feature, $storeid, $volname, $snap = undef, @) {
    my $kind = $snap ? 'snap' : is_base($volname) ? 'base' : 'current';
    return (any { $_ eq $feature } $FEATURES{$kind}->@*) ? 1 : undef;
}

# Snapshots

sub volume_qemu_snapshot_method(@) { return 'storage' }

sub volume_snapshot($class, $scfg, $storeid, $volname, $snap, @) {
    sheep($scfg, 'vdi snapshot', '-s', $snap, vdi($scfg, $volname));
    return undef;
}

sub volume_snapshot_info($class, $scfg, $storeid, $volname, @) {
    my @tagged = grep { $_->{tag} ne '' } rows($scfg, $volname);
    return { map { $_->{tag} => { id => $_->{id}, timestamp => created($_) } } @tagged };
}

# Any snapshot will do, and newer ones stay.
sub volume_rollback_is_possible($class, $scfg, $storeid, $volname, $snap, @) {
    row($scfg, $volname, $snap);
    return 1;
}

sub volume_snapshot_rollback($class, $scfg, $storeid, $volname, $snap, @) {
    release($scfg, $storeid, $volname);
    sheep($scfg, 'vdi rollback', '-f', '-s', $snap, vdi($scfg, $volname));
    return undef;
}

sub volume_snapshot_delete($class, $scfg, $storeid, $volname, $snap, @) {
    server($storeid, $volname, $snap)->stop;
    sheep($scfg, 'vdi delete', '-f', '-s', $snap, vdi($scfg, $volname))
        if any { $_->{tag} eq $snap } rows($scfg, $volname);
    return undef;
}

1;
