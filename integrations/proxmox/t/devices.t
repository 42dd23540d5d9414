#!/usr/bin/perl -T
# Volumes as kernel devices, under systemd. tests/e2e/integrations/s98-proxmox-devices runs it.
use v5.36;
use lib qw(lib t/stubs);
use File::Temp qw(tempdir);
use Test::More;

use Fixture;
use Guest;
use PVE::QemuServer;
use PVE::Storage::Custom::Sheepdog::Cluster qw(ask run wait_until);
use Tpm;

plan skip_all => 'needs a host: run s98-proxmox-devices' if !$ENV{TEST_DEVICES};

my $dir = tempdir(CLEANUP => 1);
my $scfg = { 'sheepdog-nbd-options' => '--handshake-limit 60 --log-level info' };
my $devices = 'PVE::Storage::Custom::Sheepdog::Device';
mkdir("$dir/mounted");
on_host("$dir/a");

sub mapped($volume, $snap = undef) {
    $plugin->activate_volume('s', $scfg, $volume, $snap);
    return $plugin->map_volume('s', $scfg, $volume, $snap);
}

sub deactivate($volume) { return $plugin->deactivate_volume('s', $scfg, $volume) }

sub files_in($device) {
    run(qw(mount -o), 'ro,noload', $device, "$dir/view");
    my $names = run('ls', "$dir/view") =~ s/lost\+found\n//r;
    run('umount', "$dir/view");
    return $names;
}

subtest 'a container' => sub {
    my $volume = $plugin->alloc_image('s', $scfg, 300, 'raw', undef, 16 << 10);
    mkdir("$dir/view");
    my $device = mapped($volume);
    run(qw(mkfs.ext4 -q), $device);
    run('mount', $device, "$dir/mounted");
    run('touch', "$dir/mounted/one");
    run(qw(fsfreeze -f), "$dir/mounted");
    $plugin->volume_snapshot($scfg, 's', $volume, 'vzdump');
    run(qw(fsfreeze -u), "$dir/mounted");
    is(mapped($volume), $device, 'a mounted volume keeps its device');

    kill('KILL', $devices->new('s', $volume)->pid);
    run('touch', "$dir/mounted/two");
    ok(eval { run(qw(sync -f), "$dir/mounted"); 1 }, 'it outlives a killed sheep-nbd') or diag($@);
    is(files_in(mapped($volume, 'vzdump')), "one\n", 'its snapshot can be mounted');
    $plugin->volume_snapshot_delete($scfg, 's', $volume, 'vzdump');

    $plugin->volume_resize($scfg, 's', $volume, 32 * $MiB, 0);
    is(run(qw(blockdev --getsize64), $device), 32 * $MiB . "\n", 'it grows while it is mounted');
    refused(sub { $plugin->free_image('s', $scfg, $volume) }, qr/in use/, 'it is not deleted');

    on_host("$dir/b");
    local $PVE::Storage::Custom::SheepdogPlugin::LOCK_WAIT = 0;
    refused(sub { mapped($volume) }, qr/locked/, 'another host cannot map it');
    on_host("$dir/a");
    run('umount', "$dir/mounted");
    deactivate($volume);
    on_host("$dir/b");
    is(files_in(mapped($volume)), "one\ntwo\n", 'but can after a migration');
    my $base = $plugin->create_base('s', $scfg, $volume);
    is(files_in(mapped($base)), "one\ntwo\n", 'a template can be mounted');
    $plugin->free_image('s', $scfg, $base);
};

subtest 'TPM state' => sub {
    on_host("$dir/a");
    my $volume = $plugin->alloc_image('s', $scfg, 301, 'raw', undef, 4 << 10);
    my $for_backup = $plugin->path($scfg, $volume, 's');
    Tpm::set_up(mapped($volume));
    my $resets = Tpm::power_cycle(mapped($volume), "$dir/tpm");
    my $start = sub($socket, @options) {
        return Guest->new('-S', '-blockdev', 'driver=null-co,node-name=disk', @options,
            Tpm::for_qemu(mapped($volume), $socket));
    };
    my $source = $start->("$dir/tpm-a");
    my $blockdev = $plugin->qemu_blockdev_options($scfg, 's', $volume);
    like(run(qw(qemu-img compare -U -f raw -F raw), $for_backup, $blockdev->{filename}),
        qr/identical/, 'a backup reads it by the paths of Proxmox VE 8 and 9');

    on_host("$dir/b");
    my $target = do {
        local $ENV{PVE_MIGRATED_FROM} = 'a';
        $start->("$dir/tpm-b", '-incoming', "unix:$dir/migration");
    };
    $source->qmp('migrate', uri => "unix:$dir/migration");
    wait_until(120, sub { $target->qmp('query-status')->{status} ne 'inmigrate' });
    is($target->qmp('query-status')->{status}, 'prelaunch', 'it migrates with its run state');
    undef $source;
    on_host("$dir/a");
    deactivate($volume);
    on_host("$dir/b");
    undef $target;
    is(Tpm::power_cycle(mapped($volume), "$dir/tpm"), $resets + 1, 'the target has the state');
    deactivate($volume);
    on_host("$dir/a");
    is(Tpm::power_cycle(mapped($volume), "$dir/tpm"), $resets + 2, 'and could write it');
    $plugin->free_image('s', $scfg, $volume);
};

subtest 'a live restore with -drive' => sub {
    my $volume = $plugin->alloc_image('s', $scfg, 302, 'raw', undef, 8 << 10);
    $plugin->activate_volume('s', $scfg, $volume);
    my $guest = Guest->new('-S', '-drive', PVE::QemuServer::pbs_live_restore($scfg, 's', $volume));
    ok($guest->io(write => 7), 'the guest writes');
    undef $guest;
    deactivate($volume);
    $plugin->activate_volume('s', $scfg, $volume);
    my $uri = $plugin->path($scfg, $volume, 's');
    like($uri, qr/\Anbd\+unix:/, 'its next start uses the socket');
    ok(run(qw(qemu-io -r -f raw -c), 'read -P 7 0 4k', $uri), 'and finds the data');
    $plugin->free_image('s', $scfg, $volume);
};

is(run(qw(sheep-nbd -l --json)), "[]\n", 'no device is left');
is(run(qw(systemctl list-units --no-legend sheepdog-pve-*)), '', 'no unit is left');
done_testing;
