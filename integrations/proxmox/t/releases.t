#!/usr/bin/perl -T
# A guest on a cluster of release 0.4, with the programs in PATH. tests/e2e/integrations/proxmox-releases runs it.
use v5.36;
use lib qw(lib t/stubs);
use File::Temp qw(tempdir);
use Test::More;

use Fixture;
use Guest;
use PVE::QemuServer;

plan skip_all => 'needs a cluster: run proxmox-releases' if !$ENV{TEST_CLUSTER};
$PVE::Storage::Custom::Sheepdog::Service::SYSTEMD = 0;
on_host(tempdir(CLEANUP => 1));

my $scfg = { 'sheepdog-address' => $ENV{TEST_CLUSTER} };
my $volume = $plugin->alloc_image('s', $scfg, 100, 'raw', undef, 1024);
my $server = PVE::Storage::Custom::Sheepdog::Server->new('s', $volume);
END { local $?; $server->end if $server }
$plugin->activate_volume('s', $scfg, $volume);
is(!!-S $server->file('plain'), !!$ENV{TEST_DIRECT}, 'only a sheep-nbd that knows --direct gets it');
my $guest = Guest->new('-S', '-drive', PVE::QemuServer::print_drive_commandline_full($scfg, 's', $volume));
ok($guest->io(write => 1) && $guest->io(read => 1), 'the guest writes and reads');
undef $guest;
$plugin->free_image('s', $scfg, $volume);
done_testing;
