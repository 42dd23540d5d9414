#!/usr/bin/perl -T
# Settings and definitions (P1, P2). tests/e2e/integrations/proxmox-settings runs it as the tenant
# lab, which may set what the plugin needs. The tenant bare may set nothing.
use v5.36;
use lib qw(lib t/stubs);
use File::Path qw(make_path);
use File::Temp qw(tempdir);
use Test::More;

use Fixture;
use PVE::Storage::Custom::Sheepdog::Cluster qw(ask sheep);
use PVE::Storage::Custom::Sheepdog::Definition qw(decode);

plan skip_all => 'run tests/e2e/integrations/proxmox-settings' if !$ENV{TEST_TOKENS};

my $dir = $PVE::Storage::Custom::Sheepdog::Definition::DIR = tempdir(CLEANUP => 1);
make_path(map { "$dir/$_" } qw(qemu-server lxc firewall ha));
on_host("$dir/run");
my $scfg = { 'sheepdog-address' => $ENV{TEST_CLUSTER}, 'sheepdog-prefix' => 'lab.',
    'sheepdog-token-file' => "$ENV{TEST_TOKENS}/lab.token" };
my (@warnings, @commands);
$SIG{__WARN__} = sub($text) { push @warnings, $text };
{
    no warnings 'redefine';
    my $run = \&PVE::Tools::run_command;
    *PVE::Tools::run_command = sub($words, @more) { push @commands, "@$words"; $run->($words, @more) };
}

sub put($name, @lines) { PVE::Tools::file_set_contents("$dir/$name", join("\n", @lines, '')) }
sub alloc($name) { return $plugin->alloc_image('s', $scfg, $name =~ /(\d+)/, 'raw', $name, 1024) }
sub row($name) { return ask($scfg, 'vdi list', $scfg->{'sheepdog-prefix'} . $name)->[-1] }
sub settings($name) { return row($name)->{settings} // {} }
sub definition($name) { return decode(row($name)->{attributes}{'pve.guest'} // return undef) }

# Returns the commands about VDIs that a call of status() runs.
sub status() {
    @commands = ();
    $plugin->status('s', $scfg);
    return [map { /\Asheep vdi (\w+)/ } @commands];
}

sub repair() { unlink("$dir/run/s.guests"); return status() }

my ($first, $second) = qw(vm-100-disk-0 vm-100-disk-1);
my @config = ("#caf\xc3\xa9", 'agent: 1', "scsi0: s:$first,size=1M", "scsi1: s:$second,size=1M");
my %all = (guest => 'lab.100', mirror => 'lab.100', snapshots => '24 hourly, 7 daily');

subtest 'at allocation' => sub {
    refused(sub { $plugin->on_update_hook('s', { 'sheepdog-snapshots' => $_ }) }, qr/write it like/, "'$_'")
        for '', 'daily', '0 daily', '1 daily,', '1 daily, 2 daily', '10001 daily', '1 minutely';
    $scfg->@{qw(sheepdog-snapshots sheepdog-mirror)} = ('7 daily,24  hourly', 1);
    put('qemu-server/100.conf', 'lock: create');
    is_deeply(settings(alloc($first)), { guest => 'lab.100' }, 'the others wait for its creation');
    put('qemu-server/100.conf', @config);
    is_deeply(settings(alloc($second)), \%all, 'a further disk has all at once');
    is_deeply(settings(alloc("vm-100-$_")), { backup => 'false' }, $_)
        for qw(fleece-0 state-suspend-2027-01-04 state-monday);
};

subtest 'the definition' => sub {
    put('qemu-server/100.conf', @config, 'cipassword: secret', 'parent: monday', '',
        '[PENDING]', 'cores: 2', '', '[monday]', 'vmstate: s:vm-100-state-monday');
    put('firewall/100.fw', '[RULES]', 'IN SSH(ACCEPT)');
    put('ha/resources.cfg', 'vm: 100', "\tstate started");
    status();
    is_deeply(settings($first), \%all, 'status() completes the settings');
    is_deeply([definition($first)->@{qw(config firewall omitted)}],
        [join("\n", @config, ''), "[RULES]\nIN SSH(ACCEPT)\n", [qw(cipassword ha)]], 'its contents');
    is_deeply(status(), [], 'nothing is asked while nothing changes');
    is_deeply(repair(), ['list'], 'nothing is written twice');

    put('qemu-server/100.conf', @config[0, 3], 'lock: backup');
    is_deeply(repair(), [], 'a locked guest waits');
    put('qemu-server/100.conf', @config[0, 3], "unused0: s:$first");
    put('firewall/100.fw', '#' x 70_000);
    status();
    is(definition($first), undef, 'it leaves a detached disk');
    is_deeply(definition($second)->{omitted}, [qw(ha firewall)], 'for the next, without huge rules');
    ok(row($second)->{attributes}{'sheep-no-agent'}, 'a guest without an agent says so');
    put('qemu-server/100.conf', 'scsi0: other:vm-100-disk-1');
    is_deeply(repair(), [], 'another guest with this VMID changes nothing');
};

subtest 'changes' => sub {
    put('qemu-server/100.conf', @config);
    my %by_hand = (guest => 'lab.web', mirror => 'lab.shop', snapshots => '3 weekly');
    sheep($scfg, 'vdi set', "lab.$second", map { "$_=$by_hand{$_}" } keys %by_hand);
    sheep($scfg, 'vdi set', "lab.$first", 'guest=');
    $scfg->{'sheepdog-snapshots'} = '2 daily';
    status();
    is_deeply(settings($first), { %all, snapshots => '2 daily' }, 'a new rule, and a repair');
    like($_, qr/ -f /, 'it may delete snapshots') for grep { /snapshots=2 daily/ } @commands;
    {
        delete local $scfg->@{qw(sheepdog-snapshots sheepdog-mirror)};
        is_deeply(status(), ['list'], 'a storage without the options leaves the settings');
    }
    put('qemu-server/100.conf', @config, 'tags: web;no-mirror');
    $scfg->{'sheepdog-snapshots'} = 'none';
    status();
    is_deeply(settings($first), { guest => 'lab.100' }, 'none, and the tag no-mirror');
    is_deeply(settings($second), \%by_hand, "an operator's values stay");
    {
        local $scfg->{'sheepdog-snapshots'} = '1 daily';
        status();
        ok(scalar(grep { / -f .*snapshots=1 daily/ } @commands), 'a rule after none may delete too');
    }
    status();

    $plugin->rename_volume($scfg, 's', $first, 101);
    put('lxc/101.conf', 'rootfs: s:vm-101-disk-0,size=1M');
    status();
    is_deeply(settings('vm-101-disk-0'), { guest => 'lab.101', mirror => 'lab.101' }, 'a new owner');
    is(definition('vm-101-disk-0')->{type}, 'lxc', 'has its own definition');
    ok(definition($second), 'and the old one keeps its');
};

subtest 'ten guests a call' => sub {
    $scfg->{'sheepdog-mirror'} = 0;
    unlink("$dir/lxc/101.conf", "$dir/qemu-server/100.conf");
    for my $vmid (200 .. 210) {
        sheep($scfg, 'vdi create', "lab.vm-$vmid-a", '1M');
        put("qemu-server/$vmid.conf", 'agent: 1', "ide0: s:vm-$vmid-a");
    }
    is_deeply([map { scalar(grep { $_ eq 'setattr' } status()->@*) } 1 .. 3], [10, 1, 0], 'in turn');
    is_deeply(\@warnings, [], 'no warning so far');
};

subtest 'a tenant that may set nothing' => sub {
    $scfg->@{qw(sheepdog-prefix sheepdog-token-file sheepdog-mirror)} =
        ('bare.', "$ENV{TEST_TOKENS}/bare.token", 1);
    is_deeply(settings(alloc('vm-200-a')), {}, 'it gets volumes');
    is_deeply(status(), [qw(list setattr)], 'and definitions, and tries nothing else');
    like("@warnings", qr/\A[^\n]*sheep tenant set bare --may-set[^\n]*\n\z/, 'one warning says why');
};

done_testing;
