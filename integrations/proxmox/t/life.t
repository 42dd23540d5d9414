#!/usr/bin/perl -T
# A guest's whole life, with a true QEMU on a true cluster. tests/e2e/integrations/s53-proxmox starts the cluster.
# Two directories for sockets stand for two hosts. TEST_SYSTEMD=1 runs sheep-nbd as a service.
use v5.36;
use lib qw(lib t/stubs);
use File::Temp qw(tempdir);
use JSON::PP qw(encode_json);
use List::Util qw(uniq);
use POSIX ();
use Test::More;

use Fixture qw(refused $MiB $plugin);
use Guest;
use PVE::QemuServer;
use PVE::QemuServer::Monitor;
use PVE::Storage::Custom::Sheepdog::Cluster qw(ask run sheep wait_until);

plan skip_all => 'needs a cluster: run tests/e2e/integrations/s53-proxmox' if !$ENV{TEST_CLUSTER};
$PVE::Storage::Custom::Sheepdog::Service::SYSTEMD = $ENV{TEST_SYSTEMD};

my $scfg = { 'sheepdog-address' => $ENV{TEST_CLUSTER}, 'sheepdog-prefix' => 'lab.' };
$scfg->{'sheepdog-token-file'} = $ENV{TEST_TOKEN_FILE};    # for a secure cluster
my $guests = \%PVE::QemuServer::Monitor::GUESTS;
my $dir = tempdir(CLEANUP => 1);
my @servers;
END { local $?; %$guests = (); $_->stop for @servers }

sub on_host($name) { Fixture::on_host("$dir/$name") }
sub eventually($holds) { wait_until(120, $holds) }
sub volumes(@filter) { [map { $_->{volid} } $plugin->list_images('s', $scfg, @filter)->@*] }

sub activate($volume, $snap = undef) {
    push @servers, PVE::Storage::Custom::Sheepdog::Server->new('s', $volume, $snap);
    $plugin->activate_volume('s', $scfg, $volume, $snap);
    return scalar $plugin->path($scfg, $volume, 's', $snap);
}

sub holds($byte, @volume) {
    return run(qw(qemu-io -r -f raw -c), "read -P $byte 0 4k", activate(@volume));
}

sub start($volume, @options) {
    activate($volume);
    my $file = { $plugin->qemu_blockdev_options($scfg, 's', $volume)->%*, 'node-name' => 'file' };
    my $disk = { driver => 'raw', 'node-name' => 'disk', file => $file };
    return Guest->new('-blockdev', encode_json($disk), @options);
}

on_host('a');
my ($disk, $base, $clone) = qw(vm-100-disk-0 base-100-disk-0 vm-101-disk-0);

subtest 'status' => sub {
    my ($total, $free, $used, $active) = $plugin->status('s', $scfg);
    ok($active && $free > 0 && $free + $used <= $total, 'active, with free space');
    like($plugin->get_identity($scfg, 's'), qr{\A[-0-9a-f]{36}/lab\.\z}, 'identity');
};

subtest 'token' => sub {
    plan skip_all => 'the cluster is open' if !$ENV{TEST_TOKEN_FILE};
    my $add = sub($file) { $plugin->on_add_hook('s', { %$scfg, 'sheepdog-token-file' => $file }) };
    refused(sub { $add->(undef) }, qr/token/, 'no storage without a token');
    refused(sub { $add->("$dir/none") }, qr/none: no such file/, 'or with a missing file');
    local $ENV{SHEEP_TOKEN} = 'of another cluster';
    is_deeply(volumes(), [], "the storage's token wins over the caller's");

    local $scfg->{'sheepdog-token-file'} = "$dir/token";
    run('cp', "$ENV{TEST_TOKEN_FILE}.old", "$dir/token");
    activate($plugin->alloc_image('s', $scfg, 100, 'raw', $disk, 1024));
    my $old = $servers[-1]->pid;
    run('cp', $ENV{TEST_TOKEN_FILE}, "$dir/token");
    ok(holds(0, $disk) && $servers[-1]->pid != $old, 'an idle server gets a replaced token');
    $plugin->free_image('s', $scfg, $disk);
};

subtest 'tenant' => sub {
    plan skip_all => 'the token is not of a tenant' if !$ENV{TEST_QUOTA_MIB};
    my $quota = $ENV{TEST_QUOTA_MIB} * $MiB;
    my $add = sub($prefix) { $plugin->on_add_hook('s', { %$scfg, 'sheepdog-prefix' => $prefix }) };
    refused(sub { $add->($_) }, qr/must begin with 'lab\.'/, 'no other prefix') for undef, 'labs.';
    ok(eval { $add->('lab.ssd.'); 1 }, 'but a longer one');
    $plugin->alloc_image('s', $scfg, 100, 'raw', $disk, 1024);
    is_deeply([$plugin->status('s', $scfg)], [$quota, $quota - $MiB, $MiB, 1], 'its size');
    refused(sub { $plugin->alloc_image('s', $scfg, 100, 'raw', undef, $quota / 1024) },
        qr/tenant lab has a limit/, 'no volume beyond the quota');
    $plugin->free_image('s', $scfg, $disk);
};

subtest 'allocate' => sub {
    is($plugin->alloc_image('s', $scfg, 100, 'raw', undef, 8192), $disk, 'a free name');
    my ($size, undef, undef, undef, $created) = $plugin->volume_size_info($scfg, 's', $disk);
    is($size, 8 * $MiB, 'its size');
    cmp_ok(abs(time - $created), '<', 900, 'its age');
    refused(sub { $plugin->alloc_image('s', $scfg, 100, 'raw', $disk, 1) }, qr/exists/, 'twice');
    refused(sub { $plugin->alloc_image('s', $scfg, 100, 'qcow2', '', 1) }, qr/use raw/, 'qcow2');
    local $scfg->{'sheepdog-nbd-options'} = '--log-level loud';
    refused(sub { activate($disk) }, qr/cannot serve/, 'options reach sheep-nbd');
    local $scfg->{'sheepdog-prefix'};
    is_deeply(volumes(), [], 'a storage with another prefix does not see it');
};

subtest 'start, snapshot, roll back' => sub {
    my $guest = start($disk);
    ok($guest->io(write => 1), 'the guest writes');
    $plugin->volume_snapshot($scfg, 's', $disk, 'one');
    kill('KILL', $servers[-1]->pid);
    activate($disk) if !$ENV{TEST_SYSTEMD} && eventually(sub { !$servers[-1]->pid });
    ok($guest->io(write => 2), 'it outlives a killed sheep-nbd');
    ok(holds(1, $disk, 'one'), 'the snapshot has the old data');
    my $roll_back = sub { $plugin->volume_snapshot_rollback($scfg, 's', $disk, 'one') };
    refused($roll_back, qr/in use/, 'no rollback under a running guest');
    undef $guest;
    $roll_back->();
    ok(holds(1, $disk), 'the old data is back');
    is_deeply([keys $plugin->volume_snapshot_info($scfg, 's', $disk)->%*], ['one'], 'listed');
    $plugin->volume_snapshot_delete($scfg, 's', $disk, 'one');
    refused(sub { activate($disk, 'one') }, qr/no snapshot/, 'deleted');
};

subtest 'direct' => sub {
    local $PVE::Storage::Custom::Sheepdog::Qemu::DIR = $dir;
    run('touch', "$dir/130.qmp");
    my $volume = $plugin->alloc_image('s', $scfg, 130, 'raw', undef, 1024);
    my $at_node = sub { run(qw(ss -Hxp state established src), $servers[-1]->stem . '*') =~ /"sheep"/ };
    my $guest = $guests->{130} = start($volume);
    my $server = $servers[-1];
    ok($guest->io(write => 1), 'the guest writes');
    is(!!$at_node->(), !$ENV{TEST_TOKEN_FILE}, "the host's node serves it, if there is one");
    ok(holds(1, $volume) && !$at_node->(), 'but not while a client may be there that cannot reconnect');

    # The idle guest has not noticed that it was disconnected.
    my $pid = $server->pid;
    $plugin->deactivate_volume('s', $scfg, $volume);
    is($server->pid, $pid, 'its server stays');
    ok(!eval { run(qw(qemu-io -f raw -c), 'write -P 9 0 4k', activate($volume)) } && holds(1, $volume),
        'a second writer is refused') if !$ENV{TEST_TOKEN_FILE};
    {
        local $PVE::Storage::Custom::Sheepdog::Definition::DIR = $dir;
        local $guests->@{ 130, 131 } = (undef, $guest);
        run('touch', "$dir/131.qmp");
        ok($server->connections || !$server->in_use, 'other guests are not asked');
        mkdir("$dir/qemu-server");
        open(my $config, '>', "$dir/qemu-server/131.conf") or die $!;
        say $config "scsi0: s:$volume,size=1M";
        close($config);
        ok($server->in_use, 'unless they name the volume');
        unlink("$dir/131.qmp");
    }
    $plugin->volume_resize($scfg, 's', $volume, 2 * $MiB, 1);
    $guest->qmp('block_resize', 'node-name' => 'disk', size => 2 * $MiB);
    ok($guest->io(write => 2, '1M'), 'its disk grows');
    undef $guest;
    delete $guests->{130};

    my $stays = sub($why) {
        $server->stop;
        my $guest = start($volume);
        ok($guest->io(read => 1) && !-e $server->file('plain'), "sheep-nbd serves it $why");
    };
    {
        local $scfg->@{qw(sheepdog-direct sheepdog-nbd-options)} = (0, '--direct=true');
        $stays->('with sheepdog-direct 0, whatever devices get');
    }
    { local $scfg->{'sheepdog-nbd-options'} = '--primary-reads'; $stays->('with --primary-reads') }
    unlink($server->file('uri'));
    is($server->uri_path, $server->path, "a URI leads to an older plugin's server");
    {
        local $scfg->{'sheepdog-nbd-options'} = '--primary-reads';
        ok(start($volume)->io(read => 1) && holds(1, $volume), 'and a guest can use it');
    }
    $plugin->free_image('s', $scfg, $volume);
};

subtest 'a guest before machine version 10' => sub {
    my ($old, $plugged, $efi) =
        map { $plugin->alloc_image('s', $scfg, 110, 'raw', undef, 1024) } 1 .. 3;
    like(activate($_), qr/\Anbd\+unix:/, 'other callers get a URI') for $plugged, $efi, $old;
    my $server = $servers[-1];
    my $guest = $guests->{110} = Guest->new('-S',
        '-drive', PVE::QemuServer::print_drive_commandline_full($scfg, 's', $old),
        '-drive', 'if=pflash,unit=0,format=raw,readonly=on,file.driver=null-co,file.size=131072',
        '-drive', PVE::QemuServer::efi_drive($scfg, 's', $efi));
    like(PVE::QemuServer::qemu_driveadd($guest, $scfg, 's', $plugged, 'more'), qr/OK/, 'hot plug');
    my @nodes = grep { $_->{drv} eq 'nbd' } $guest->qmp('query-named-block-nodes')->@*;
    is(scalar(grep { $_->{'node-name'} =~ /\Asheepdog-/ } @nodes), 3, 'all have our options');

    kill('KILL', $server->pid);
    eventually(sub { !$server->pid }) if !$ENV{TEST_SYSTEMD};
    my $restarter = fork // die "fork: $!\n";
    if (!$restarter) {
        sleep(1);    # the write below finds no server
        POSIX::_exit(eval { activate($old) if !$ENV{TEST_SYSTEMD}; 1 } ? 0 : 1);
    }
    ok($guest->io(write => 1), 'a write waits for a killed sheep-nbd');
    waitpid($restarter, 0);

    $plugin->volume_resize($scfg, 's', $old, 2 * $MiB, 1);
    $guest->qmp('block_resize', device => 'disk', size => 2 * $MiB);
    ok($guest->io(write => 2, '1M'), 'its disk grows while it runs');
    undef $guest;
    delete $guests->{110};
    $plugin->free_image('s', $scfg, $_) for $old, $plugged, $efi;
};

subtest 'scratch volumes bypass the trash' => sub {
    my @names = map { "vm-120-$_" } qw(disk-0 state-monday fleece-0 state-suspend-2027-01-04);
    $plugin->free_image('s', $scfg, $plugin->alloc_image('s', $scfg, 120, 'raw', $_, 1024))
        for @names;
    my @trash = map { $_->{name} =~ /(vm-120-.*)/ } ask($scfg, 'vdi list', '--trash')->@*;
    is_deeply([sort(uniq(@trash))], [@names[0, 1]], 'the others can be undeleted');
};

subtest 'a cloud-init drive' => sub {
    plan skip_all => 'it needs a node on this host' if $ENV{TEST_TOKEN_FILE};
    my $volume = $plugin->alloc_image('s', $scfg, 140, 'raw', 'vm-140-cloudinit', 4096);
    my $guest = start($volume, '-S');    # its firmware would read, and so reconnect
    run(qw(qemu-io -f raw -c), 'write -P 7 0 4k', activate($volume));
    ok(holds(7, $volume), 'is regenerated beside its guest');

    # The guest is disconnected, and no monitor reports the drive, as after an unplug.
    $plugin->deactivate_volume('s', $scfg, $volume);
    my $other = $plugin->rename_volume($scfg, 's', $volume, 141) =~ s/\As://r;
    activate($plugin->alloc_image('s', $scfg, 140, 'raw', $volume, 4096));
    ok($guest->io(read => 0), 'a new volume of the same name is the new one');
    undef $guest;
    $plugin->free_image('s', $scfg, $_) for $volume, $other;
};

subtest 'read-only drives' => sub {
    local $PVE::Storage::Custom::Sheepdog::Definition::DIR = "$dir/etc";
    local $PVE::Storage::Custom::Sheepdog::Qemu::DIR = $dir;
    my $volume = $plugin->alloc_image('s', $scfg, 160, 'raw', undef, 1024);
    my $boot = sub($host, $vmid, $mode, $folder = '') {
        on_host($host);
        run(qw(mkdir -p), "$dir/etc/$folder/qemu-server");
        open(my $config, '>', "$dir/etc/$folder/qemu-server/$vmid.conf") or die $!;
        print $config "scsi0: s:$volume,$mode\n\n[old]\nscsi0: s:$volume\n";
        close($config);
        activate($volume);
        my $disk = { $plugin->qemu_blockdev_options($scfg, 's', $volume)->%*,
            'node-name' => 'disk', 'read-only' => $mode eq 'ro=0' ? \0 : \1 };
        return Guest->new('-S', '-pidfile', "$dir/$vmid.pid", '-blockdev', encode_json($disk));
    };
    my @guests = ($boot->(a => 160, 'ro=1'), $boot->(b => 161, 'media=cdrom'));
    ok($_->io(read => 0), 'guests of two hosts read one') for @guests;
    run(qw(qemu-io -f raw -c), 'write -P 7 0 4k', activate($volume));
    ok($_->io(read => 7), 'and see it regenerated') for @guests;
    my $unlocked = sub { !grep { !$_->{readOnly} } ask($scfg, 'vdi lock list')->@* };
    ok(eventually($unlocked), 'without a lock');
    { local $ENV{PVE_MIGRATED_FROM} = 'a'; push @guests, $boot->(c => 162, 'ro=1', 'nodes/a') }
    ok($unlocked->() && !-e $servers[-1]->file('incoming'), 'or a handover');
    @guests = ();
    @guests = $boot->(a => 160, 'ro=0');
    ok($guests[0]->io(write => 8), 'the drive becomes writable');
    unlink("$dir/etc/qemu-server/160.conf");
    { local $ENV{PVE_MIGRATED_FROM} = 'a'; push @guests, $boot->(c => 162, 'ro=1', 'nodes/a') }
    ok($guests[1]->io(read => 8) && !-e $servers[-1]->file('incoming'), 'a lock causes no handover');
    @guests = ();
    for my $host (qw(c b a)) { on_host($host); $plugin->deactivate_volume('s', $scfg, $volume) }
    $plugin->free_image('s', $scfg, $volume);
};

subtest 'hibernation' => sub {
    my $volume = $plugin->alloc_image('s', $scfg, 150, 'raw', undef, 8192);
    my $guest = start($volume);
    my $memory = $plugin->alloc_image('s', $scfg, 150, 'raw', 'vm-150-state-suspend-2027-01-04', 1024);
    ok($guest->io(write => 1), 'the guest writes until its end');
    undef $guest;
    $plugin->deactivate_volume('s', $scfg, $volume);
    ok(holds(1, $volume) && activate($memory), 'it may resume after its disk was read');
    $guest = start($volume, '-S');
    undef $guest;
    $plugin->deactivate_volume('s', $scfg, $_) for $volume, $memory;
    ok(activate($memory), 'and after a resume that has failed');
    run(qw(qemu-io -f raw -c), 'write -P 2 0 4k', activate($volume));
    refused(sub { activate($memory) }, qr/changed since: $volume\./, 'but not after a change');
    sheep($scfg, 'vdi setattr', '-d', "lab.$memory", 'pve.stamps');
    ok(activate($memory), 'unless the operator insists');

    $guest = start($volume);
    sheep($scfg, 'vdi lock unlock', '-f', "lab.$volume");
    my $server = PVE::Storage::Custom::Sheepdog::Server->new('s', $volume);
    PVE::Storage::Custom::Sheepdog::Cluster::wait_until(30, sub { $server->is_fenced });
    refused(sub { $plugin->alloc_image('s', $scfg, 150, 'raw', $memory =~ s/4\z/5/r, 1024) },
        qr/has lost these volumes.*$volume/, 'a fenced guest cannot hibernate');
    undef $guest;
    $plugin->free_image('s', $scfg, $_) for $volume, $memory;
};

subtest 'template, linked clone' => sub {
    on_host('b');
    is($plugin->create_base('s', $scfg, $disk), $base, 'a template');
    is($plugin->clone_image($scfg, 's', $base, 101), $clone, 'a clone');
    is_deeply(volumes(101), ["s:$clone"], 'listed by guest');
    is_deeply(volumes(undef, ["s:$base"]), ["s:$base"], 'listed by name');
    ok(holds(1, $base), 'the template can be read');
    # vzdump starts a template with -snapshot, since its IDE and SATA disks cannot be read-only.
    my $backup = Guest->new(qw(-snapshot -drive), 'if=none,id=disk,file=' . activate($base));
    ok($backup->io(read => 1), 'also through a writable drive, for a backup');
    undef $backup;
    $plugin->alloc_image('s', $scfg, 100, 'raw', $disk, 1024);
    on_host('a');
    ok(holds(0, $disk), 'a forgotten server does not show the template under its old name');
    run(qw(qemu-img dd -f raw -O raw bs=4k count=1),
        'if=' . activate($base), 'of=' . activate($disk));
    is($plugin->rename_volume($scfg, 's', $disk, 102), 's:vm-102-disk-0', 'a new owner');
    ok(holds(1, 'vm-102-disk-0'), 'it has what qemu-img wrote');
    $plugin->free_image('s', $scfg, $_) for $base, 'vm-102-disk-0';
    ok(holds(1, $clone), 'the clone outlives its template');
};

subtest 'resize' => sub {
    my $resize = sub($mib, $runs) { $plugin->volume_resize($scfg, 's', $clone, $mib * $MiB, $runs) };
    refused(sub { $resize->(1, 0) }, qr/shrink/, 'not smaller');
    $resize->(16, 0);
    $guests->{101} = Guest->new('-drive', 'if=none,id=disk,format=raw,file=' . activate($clone));
    refused(sub { $resize->(32, 1) }, qr/shut it down/, 'not without a reconnect delay');
    ok($guests->{101}->io(write => 3, '15M'), 'it grew while the guest was off');
    delete $guests->{101};

    # The guest that uses a volume need not be the one in its name.
    local $PVE::Storage::Custom::Sheepdog::Qemu::DIR = $dir;
    run('touch', "$dir/200.qmp");
    $guests->{200} = start($clone);
    $resize->(32, 1);
    $guests->{101} = delete $guests->{200};
    $guests->{101}->qmp('block_resize', 'node-name' => 'disk', size => 32 * $MiB);
    ok($guests->{101}->io(write => 4, '31M'), 'it grows while the guest runs');
};

subtest 'migrate' => sub {
    my $incoming = sub {
        local $ENV{PVE_MIGRATED_FROM} = 'a';
        return start($clone, '-incoming', "unix:$dir/migration");
    };
    on_host('b');
    refused(sub { $plugin->free_image('s', $scfg, $clone) }, qr/sheep-nbd/, 'no deletion meanwhile');
    $incoming->();
    $plugin->deactivate_volume('s', $scfg, $clone);
    local $PVE::Storage::Custom::SheepdogPlugin::LOCK_WAIT = 0;
    refused(sub { start($clone) }, qr/already locked/, 'no second start after a failed migration');

    my $target = $incoming->();
    ok($guests->{101}->io(write => 5), 'the source still writes');
    $guests->{101}->qmp('migrate', uri => "unix:$dir/migration");
    ok(eventually(sub { $target->qmp('query-status')->{running} }), 'the guest has moved');
    ok($target->io(write => 6, '1M'), 'the target writes');
    delete $guests->{101};
    on_host('a');
    $plugin->deactivate_volume('s', $scfg, $clone);
    ok($target->io(read => @$_), "the data at $_->[1]") for [5, 0], [6, '1M'], [4, '31M'];
};

subtest 'delete' => sub {
    on_host('b');
    $plugin->volume_snapshot($scfg, 's', $clone, 'last');
    activate($clone, 'last');
    $plugin->deactivate_volume('s', $scfg, $base);
    $plugin->free_image('s', $scfg, $clone) for 1, 2;
    is_deeply(ask($scfg, 'vdi list'), [], 'no VDI is left');
    is_deeply([map { $_->pid } @servers], [], 'no sheep-nbd is left');
};

done_testing;
