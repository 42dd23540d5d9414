package PVE::Storage::Custom::SheepdogPlugin;

# Sheepdog as a shared storage of Proxmox VE. A volume is a VDI of the same name.
#
#   QEMU             --unix socket--> sheep-nbd, one for each active volume --> all nodes
#   container, swtpm --/dev/nbdN----> sheep-nbd, one for each mapped volume --> all nodes
#
# With --direct, sheep-nbd passes QEMU to the host's node while that is healthy. Devices do not get
# it: the kernel repeats the requests of a lost connection only after 15 s.
#
# Proxmox VE appends parameters from version to version, so every method accepts further ones.

use v5.36;

use base qw(PVE::Storage::Plugin);

use List::Util qw(any first max min);
use Sys::Hostname qw(hostname);

use PVE::Storage::Custom::Sheepdog::Cluster
    qw(ask await_cluster flags is_serving sheep space token_digest uptime wait_until);
use PVE::Storage::Custom::Sheepdog::Device;
use PVE::Storage::Custom::Sheepdog::Filter qw(printable);
use PVE::Storage::Custom::Sheepdog::Hibernation qw(check_disks check_guest note_disks renew_disks);
use PVE::Storage::Custom::Sheepdog::Qemu
    qw(drive_name needs_file_name readers resize_online writes_drive);
use PVE::Storage::Custom::Sheepdog::Server;
use PVE::Storage::Custom::Sheepdog::Stream qw(check_stream receive_data receive_size send_stream);
use PVE::Storage::Custom::Sheepdog::Upkeep qw(configure_new keep_guests snapshot_rule);
use PVE::Storage::Custom::Sheepdog::Volume qw($SCRATCH $VOLNAME created prefix volumes);

use constant {
    NEWEST_API => 15,
    BASE_TAG => '__base__',    # the snapshot of a template that linked clones begin with
    RECONNECT_SECONDS => 300,
    STATUS_SECONDS => 20,    # pvestatd waits for status()
    TPM_BYTES => 4 << 20,    # the size of every volume with TPM state
};

# Seconds. After a power cut, the old locks last for 10 s from the moment that the cluster is back.
our $LOCK_WAIT = 30;

push @PVE::Storage::Plugin::SHARED_STORAGE, 'sheepdog';

# Configuration

sub api(@) { return min(NEWEST_API, eval { PVE::Storage->APIVER } // NEWEST_API) }

sub type(@) { return 'sheepdog' }

sub plugindata(@) {
    return {
        content => [{ images => 1, rootdir => 1 }, { images => 1 }],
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
            description => "File below /etc/pve/priv with the token of a tenant or an operator.",
            type => 'string',
            pattern => '/\S+',
        },
        'sheepdog-copies' => {
            description => 'Number of copies of new volumes, or an erasure code such as 4:2.',
            type => 'string',
            pattern => '[1-9][0-9]*(?::[1-9][0-9]*)?',
        },
        'sheepdog-compress' => {
            description => 'Compress new volumes at rest. An erasure code does so by default.',
            type => 'boolean',
        },
        'sheepdog-class' => {
            description => 'Class of the drives for new volumes, such as "ssd".',
            type => 'string',
            pattern => '\w[\w.-]*',
        },
        'sheepdog-key-file' => {
            description => 'File below /etc/pve/priv with the key that encrypts new volumes.',
            type => 'string',
            pattern => '/\S+',
        },
        'sheepdog-snapshots' => {
            description => "Snapshot rule for guests, such as '24 hourly, 7 daily', or none.",
            type => 'string',
        },
        'sheepdog-mirror' => {
            description => 'Put each guest without the tag no-mirror into a mirror set.',
            type => 'boolean',
        },
        'sheepdog-boot-wait' => {
            description => "How long guests wait for the cluster after the host's start, in s.",
            type => 'integer',
            minimum => 0,
            default => PVE::Storage::Custom::Sheepdog::Cluster::BOOT_WAIT,
        },
        'sheepdog-prefix' => {
            description => 'Words with dots before the names of the VDIs, such as "lab.".',
            type => 'string',
            # No word may look like a volume, which a storage with a shorter prefix would list.
            pattern => '(?:(?!(?:vm|base)-[0-9]+-)[A-Za-z0-9_][A-Za-z0-9_-]*\.)+',
        },
        'sheepdog-direct' => {
            description => "Let the host's node serve its virtual machines while it is healthy.",
            type => 'boolean',
            default => 1,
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
            qw(sheepdog-class sheepdog-compress sheepdog-key-file sheepdog-boot-wait),
            qw(sheepdog-snapshots sheepdog-mirror sheepdog-direct),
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
    return prefix($scfg) . (__PACKAGE__->parse_volname($volname))[1];
}

my sub server(@names) { return PVE::Storage::Custom::Sheepdog::Server->new(@names) }

my sub device(@names) { return PVE::Storage::Custom::Sheepdog::Device->new(@names) }

# Returns the option with the key for the VDI of a row. A storage may also hold unencrypted VDIs,
# and the programs refuse a key for those.
my sub key($scfg, $row) {
    return $row->{encryption} ? flags($scfg, 'key-file') : ();
}

# Returns the rows of `sheep vdi list` for a volume and its snapshots.
my sub rows($scfg, $volname) { return ask($scfg, 'vdi list', vdi($scfg, $volname))->@* }

my sub row($scfg, $volname, $snap = undef) {
    return (first { $snap ? $_->{tag} eq $snap : $_->{kind} ne 's' } rows($scfg, $volname))
        // die "there is no " . ($snap ? "snapshot '$snap' of " : '') . "volume '$volname'\n";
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
    snapshot_rule($scfg);
    return if $scfg->{disable};
    my $tenant = cluster_info($scfg)->{space}{tenant} or return;
    die "the token belongs to tenant $tenant->{name}: sheepdog-prefix must begin with "
        . "'$tenant->{prefix}'\n"
        if index($scfg->{'sheepdog-prefix'} // '', $tenant->{prefix}) != 0;
    return;
}

# $changes has only the options that are being set.
sub on_update_hook($class, $storeid, $changes, @) {
    snapshot_rule($changes);
    return;
}

sub get_identity($class, $scfg, @) {
    return cluster_info($scfg)->{cluster} . '/' . ($scfg->{'sheepdog-prefix'} // '');
}

sub status($class, $storeid, $scfg, @) {
    local $PVE::Storage::Custom::Sheepdog::Cluster::TIMEOUT = STATUS_SECONDS;
    my $deadline = uptime() + STATUS_SECONDS;
    my $info = cluster_info($scfg);
    my ($free, $used) = space($scfg, $info);
    my $active = is_serving($info);
    if ($active) {
        eval { PVE::Storage::Custom::Sheepdog::Server->sweep($scfg, $storeid); 1 } or warn $@;
        eval { keep_guests($storeid, $scfg, $info, $deadline); 1 } or warn $@;
    }
    return ($free + $used, $free, $used, $active);
}

sub list_images($class, $storeid, $scfg, $vmid = undef, $vollist = undef, @) {
    my @images;
    for my $row (volumes($scfg)) {
        my ($volid, $owner) = ("$storeid:$row->{volname}", $row->{vmid});
        next if $vollist ? !any { $_ eq $volid } @$vollist : defined($vmid) && $owner ne $vmid;
        push @images, { volid => $volid, vmid => $owner, format => 'raw', ctime => created($row),
            $row->%{qw(size used)} };
    }
    return \@images;
}

# Active volumes
#
# An active volume has a Server. A mapped one has a Device instead, which all its users share.

# The paths of devices that path() returned before they were attached. activate_volume follows.
my %promised;

# Only clients with these options get the guests' socket. A URI cannot make a client reconnect.
my sub nbd_options($storeid, $volname, $snap) {
    return {
        driver => 'nbd',
        server => { type => 'unix', path => server($storeid, $volname, $snap)->path },
        export => $volname,
        'reconnect-delay' => RECONNECT_SECONDS,
    };
}

sub path($class, $scfg, $volname, $storeid, $snap = undef, @) {
    my ($vmid, $device) = (owner($volname), device($storeid, $volname, $snap));
    $promised{ $device->path } = 1 if needs_file_name();
    my $path = $device->node || $promised{ $device->path } ? $device->path
        : writes_drive() ? drive_name(nbd_options($storeid, $volname, $snap))
        : "nbd+unix:///$volname?socket=" . server($storeid, $volname, $snap)->uri_path;
    return wantarray ? ($path, $vmid, 'images') : $path;
}

sub qemu_blockdev_options($class, $scfg, $storeid, $volname, $machine = undef, $options = {}, @) {
    my @names = ($storeid, $volname, $options->{'snapshot-name'});
    my $device = device(@names);
    return { driver => 'host_device', filename => $device->path } if $device->node;
    return nbd_options(@names);
}

# Several hosts can copy a template at once, because it is served read-only.
my sub is_read_only($volname, $snap) { return $snap || is_base($volname) }

# Returns the arguments for the start of a Server or a Device. $options is sheepdog-nbd-options.
my sub start_arguments($scfg, $volname, $snap, $row, $options) {
    return (
        join(':', vdi($scfg, $volname), $snap || ()),
        join(' ', $row->@{qw(vid created)}, token_digest($scfg)),
        key($scfg, $row),
        split(' ', $options),
        flags($scfg, qw(token-file address)),
        is_read_only($volname, $snap) ? '-r' : (),
    );
}

# Returns --direct, unless the storage, the volume or these options of sheep-nbd rule it out.
my sub direct($scfg, $row, $options) {
    return if !($scfg->{'sheepdog-direct'} // 1) || $row->{encryption} || $row->{multiWriter};
    return if $options =~ /(?<!\S)--?(?:primary-reads|e|shared)(?![^\s=])/;
    return '--direct';
}

my sub serve($scfg, $storeid, $volname, $snap, $row, @more) {
    # In these options, --direct is for devices. sheepdog-direct decides for servers.
    my $options = ($scfg->{'sheepdog-nbd-options'} // '') =~ s/(?<!\S)--?direct(?:=\S*)?(?!\S)//gr;
    my @arguments = start_arguments($scfg, $volname, $snap, $row, $options);
    push @arguments, direct($scfg, $row, $options);
    server($storeid, $volname, $snap)->start(@arguments, '-x', $volname, @more);
    return;
}

# Returns the client that may write a volume, if there is one.
my sub writer($scfg, $volname) {
    my $vdi = vdi($scfg, $volname);
    return first { $_->{name} eq $vdi && !$_->{readOnly} } ask($scfg, 'vdi lock list')->@*;
}

# sheep-nbd refuses these options for a device.
my $SOCKET_OPTION = qr/(?<!\S)--?(?:e|shared|D|description|handshake-limit|socket-\w+)[=\s]+\S+/;

my sub attach($scfg, $storeid, $volname, $snap, $row) {
    my ($server, $device) = (server($storeid, $volname, $snap), device($storeid, $volname, $snap));
    $device->node or $server->stop or is_read_only($volname, $snap)
        or die "volume '$volname' is in use: stop its guest first\n";
    my $options = ($scfg->{'sheepdog-nbd-options'} // '') =~ s/$SOCKET_OPTION//gr;
    my $node = eval { $device->start(start_arguments($scfg, $volname, $snap, $row, $options)) };
    if (!$node) {
        my $error = $@;
        my $writer = !is_read_only($volname, $snap) && eval { writer($scfg, $volname) };
        die $error if !$writer;
        die "volume '$volname' is locked by " . printable($writer->{owner}) . "\n";
    }

    # vzdump of Proxmox VE 8 gets the path of the TPM state before it starts a stopped guest, which
    # maps the volume. So that URI has to stay readable.
    serve($scfg, $storeid, $volname, $snap, $row, '-r') if $row->{size} <= TPM_BYTES;
    return $node;
}

# Prepares for a volume that another client has locked. If it stays, the guest's start fails.
my sub await_lock($scfg, $storeid, $volname) {
    my $server = server($storeid, $volname);
    my ($readers, $only_read) = readers("$storeid:$volname");
    $server->set_readers(@$readers);
    return if $server->in_use;
    if ($ENV{PVE_MIGRATED_FROM}) {    # qemu-server sets this on the target of a live migration
        return if $only_read;    # it takes no lock, so a handover would never end
        $server->record(incoming => hostname());

        # Proxmox VE itself rewrites a cloud-init image.
        my @mode = $volname =~ /-cloudinit\z/ ? '--read-only' : ();

        # A volume without a writer needs this too, if the source's server is only down.
        eval { sheep($scfg, 'vdi handover', '--to', hostname(), @mode, vdi($scfg, $volname)); 1 }
            or $@ =~ /nothing to hand over/
            or die $@;
    } else {
        wait_until($LOCK_WAIT, sub { !writer($scfg, $volname) }, 1);
    }
    return;
}

# Returns the row of a volume that is to be used. A site that returns after a disaster must not
# start the guests that run at the other one by now.
my sub usable_row($scfg, $volname, $snap) {
    await_cluster($scfg);
    my $row = row($scfg, $volname, $snap);
    die "the other site has taken volume '$volname' over: to follow it, run "
        . "`sheep mirror yield $row->{settings}{mirror}` on a node\n"
        if $row->{superseded} && !is_read_only($volname, $snap);
    check_disks($scfg, $volname, $row);
    return $row;
}

sub activate_volume($class, $storeid, $scfg, $volname, $snap = undef, @) {
    my $device = device($storeid, $volname, $snap);
    my $promised = delete $promised{ $device->path };
    my $row = usable_row($scfg, $volname, $snap);
    return !!attach($scfg, $storeid, $volname, $snap, $row) if $promised || $device->node;
    $device->stop;    # left by a task that was killed while it mapped the volume
    serve($scfg, $storeid, $volname, $snap, $row);
    await_lock($scfg, $storeid, $volname) if !is_read_only($volname, $snap) && !$row->{multiWriter};
    return 1;
}

sub map_volume($class, $storeid, $scfg, $volname, $snap = undef, @) {
    return attach($scfg, $storeid, $volname, $snap, usable_row($scfg, $volname, $snap));
}

# Two clones may have the same template or snapshot mounted. The last one detaches it.
sub unmap_volume($class, $storeid, $scfg, $volname, $snap = undef, @) {
    eval { device($storeid, $volname, $snap)->stop; 1 } or is_read_only($volname, $snap) or die $@;
    return 1;
}

# This needs the cluster only after a migration or a resume: at a shutdown it may be gone.
sub deactivate_volume($class, $storeid, $scfg, $volname, $snap = undef, @) {
    my $server = server($storeid, $volname, $snap);
    my @pids = map { $_->pid } $server, device($storeid, $volname, $snap);
    $class->unmap_volume($storeid, $scfg, $volname, $snap);
    eval { renew_disks($scfg, $volname); 1 } or warn $@;
    return 1 if !$server->stop || !unlink($server->file('incoming'));

    # After a failed migration this host must not keep its right to take the disk over.
    my %ours = map { ("$_ " . hostname()) => 1 } 'awaits', map { "to sheep-nbd $_ on" } @pids;
    eval {
        local $PVE::Storage::Custom::Sheepdog::Cluster::TIMEOUT = 20;
        sheep($scfg, 'vdi handover', '--cancel', vdi($scfg, $volname))
            if any { $ours{ $_->{handover} // '' } } rows($scfg, $volname);
        1;
    } or warn $@;
    return 1;
}

# Ends this host's servers and devices of a volume and its snapshots, and returns their rows.
my sub release($scfg, $storeid, $volname) {
    device($storeid, $volname)->stop;
    server($storeid, $volname)->stop or die "volume '$volname' is in use: stop its guest first\n";
    my @rows = rows($scfg, $volname);
    for my $tag (grep { $_ ne '' } map { $_->{tag} } @rows) {
        $_->stop for grep { $_->pid } map { $_->($storeid, $volname, $tag) } \&device, \&server;
    }
    return @rows;
}

# Volumes

my sub create($scfg, $volname, $bytes) {
    my @options = flags($scfg, qw(copies compress class key-file));
    push @options, '--encrypt' if $scfg->{'sheepdog-key-file'};
    sheep($scfg, 'vdi create', @options, vdi($scfg, $volname), sprintf('%.0f', $bytes));
    return;
}

sub alloc_image($class, $storeid, $scfg, $vmid, $format, $name, $kib, @) {
    die "unsupported format '$format': use raw\n" if ($format // 'raw') ne 'raw';
    $name ||= $class->find_free_diskname($storeid, $scfg, $vmid, 'raw');
    die "invalid volume name '$name': use vm-$vmid-NAME\n" if $name !~ /\Avm-\Q$vmid\E-/;
    check_guest($storeid, $scfg, $name);
    create($scfg, $name, $kib * 1024);
    eval { note_disks($scfg, $name); 1 } or warn $@;
    configure_new($storeid, $scfg, $name);
    return $name;
}

my sub remove($scfg, $storeid, $volname, @options) {
    sheep($scfg, 'vdi delete', '-f', '--with-snapshots', @options, vdi($scfg, $volname))
        if release($scfg, $storeid, $volname);
    return;
}

# Scratch volumes bypass the trash, where they would push out disks that a person has deleted.
sub free_image($class, $storeid, $scfg, $volname, @) {
    remove($scfg, $storeid, $volname, $volname =~ $SCRATCH ? '--purge' : ());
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

    # Backups and mirrors do not copy the snapshot. A template is never written, so a new one is
    # equal. Proxmox VE holds the storage's lock.
    $class->volume_snapshot($scfg, $storeid, $volname, BASE_TAG)
        if !$snap && !any { $_->{tag} eq BASE_TAG } rows($scfg, $volname);
    my $name = $class->find_free_diskname($storeid, $scfg, $vmid, 'raw');
    sheep($scfg, 'vdi clone', '-s', $snap || BASE_TAG, vdi($scfg, $volname), vdi($scfg, $name));
    configure_new($storeid, $scfg, $name);
    return $name;
}

sub rename_volume($class, $scfg, $storeid, $volname, $vmid, $name = undef, @) {
    $name ||= $class->find_free_diskname($storeid, $scfg, $vmid, 'raw');
    release($scfg, $storeid, $volname);
    sheep($scfg, 'vdi rename', vdi($scfg, $volname), vdi($scfg, $name));
    return "$storeid:$name";
}

sub volume_size_info($class, $scfg, $storeid, $volname, @) {
    # Proxmox VE 8 asks this first when a guest starts, and takes an error for a missing volume.
    await_cluster($scfg) if $volname =~ /-cloudinit\z/;
    my $row = row($scfg, $volname);
    return wantarray ? ($row->{size}, 'raw', $row->{used}, undef, created($row)) : $row->{size};
}

sub volume_resize($class, $scfg, $storeid, $volname, $size, $running = 0, $snap = undef, @) {
    die "a snapshot or a template cannot be resized\n" if $snap || is_base($volname);
    die "volume '$volname' cannot shrink\n" if $size < row($scfg, $volname)->{size};
    $size = sprintf('%.0f', $size);
    my ($server, $device) = (server($storeid, $volname), device($storeid, $volname));
    my $resize = sub(@flags) { sheep($scfg, 'vdi resize', @flags, vdi($scfg, $volname), $size) };
    if ($device->node) {
        $resize->();
        wait_until(60, sub { $device->size > $size - 512 })
            or die "the device of '$volname' did not grow: see sheep-nbd -l\n";
    } elsif ($running && $server->in_use) {
        resize_online($server, $volname, owner($volname), sub { $resize->('--reconnect') });
    } else {
        $resize->();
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

# A container's file system is frozen first, since its writes wait in this host's page cache.
sub volume_snapshot_needs_fsfreeze(@) { return 1 }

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
    $_->stop for device($storeid, $volname, $snap), server($storeid, $volname, $snap);
    sheep($scfg, 'vdi delete', '-f', '-s', $snap, vdi($scfg, $volname))
        if any { $_->{tag} eq $snap } rows($scfg, $volname);
    return undef;
}

# Export and import

sub volume_import_formats($class, $scfg, $storeid, $volname, $snap = undef, $base = undef,
    $with_snapshots = 0, @) {
    return $with_snapshots || defined($base) ? () : 'raw+size';
}

sub volume_export_formats($class, @arguments) { return $class->volume_import_formats(@arguments) }

sub volume_export($class, $scfg, $storeid, $fh, $volname, $format, $snap = undef, $base = undef,
    $with_snapshots = 0, @) {
    check_stream($format, $base, $with_snapshots);
    my $row = row($scfg, $volname, $snap);
    my @vdi = (key($scfg, $row), $snap ? ('-s', $snap) : (), vdi($scfg, $volname));
    send_stream($scfg, $fh, $row->{size}, @vdi);
    return;
}

sub volume_import($class, $scfg, $storeid, $fh, $volname, $format, $snap = undef, $base = undef,
    $with_snapshots = 0, $allow_rename = 0, @) {
    check_stream($format, $base, $with_snapshots);
    if (rows($scfg, $volname)) {
        die "volume '$volname' already exists\n" if !$allow_rename;
        my $free = $class->find_free_diskname($storeid, $scfg, owner($volname), 'raw');
        $volname = is_base($volname) ? $free =~ s/\Avm-/base-/r : $free;
    }
    my $size = receive_size($fh);

    # swtpm shortens a file to the state that it holds, and cannot enlarge a device.
    create($scfg, $volname, max(TPM_BYTES, $size + -$size % 512));
    eval {
        receive_data($scfg, $fh, $size, key($scfg, row($scfg, $volname)), vdi($scfg, $volname));
        $class->volume_snapshot($scfg, $storeid, $volname, BASE_TAG) if is_base($volname);
        configure_new($storeid, $scfg, $volname);
        1;
    } and return "$storeid:$volname";
    my $error = $@;
    eval { $class->free_image($storeid, $scfg, $volname); 1 } or warn $@;
    die $error;
}

1;
