#!/usr/bin/perl -T
# The parts of the plugin that need no cluster.
use v5.36;
use lib qw(lib t/stubs);
use File::Temp qw(tempdir);
use POSIX ();
use Test::More;
use Time::HiRes qw(sleep);
use PVE::Storage::Custom::SheepdogPlugin;

my $plugin = 'PVE::Storage::Custom::SheepdogPlugin';

for my $case ([10, 10], [15, 15], [99, 15]) {
    no warnings 'once';
    local *PVE::Storage::APIVER = sub { $case->[0] };
    is($plugin->api, $case->[1], "API version $case->[0]");
}
ok($plugin->options->{$_}, "$_ can be set") for sort keys $plugin->properties->%*;
my $prefix = $plugin->properties->{'sheepdog-prefix'}{pattern};
is_deeply([grep { /\A$prefix\z/ } qw(lab. pve-1. lab.ssd. lab . -a. lab.. vm-1-a. lab.base-1-a.)],
    [qw(lab. pve-1. lab.ssd.)], 'prefixes');

is_deeply([$plugin->parse_volname('base-7-disk-0')],
    ['images', 'base-7-disk-0', 7, undef, undef, 1, 'raw'], 'the name of a template');
ok($plugin->volume_has_feature({}, 'clone', 's', 'base-7-disk-0'), 'a template has linked clones');
ok(!$plugin->volume_has_feature({}, 'clone', 's', 'vm-7-disk-0'), 'a disk has none');

my @sockets = map { $plugin->path({}, 'vm-1-' . 'x' x 99, 's' x 99, $_) =~ /=(.*)/ } undef, 'a';
cmp_ok(length($sockets[1]), '<', 108, 'long names fit into the path of a socket');
isnt($sockets[0], $sockets[1], 'a snapshot has a socket of its own');

srand(1);
my @pieces = ('a', '-', '.', '0', '/', ':', ',', ' ', "\n", '$(', '?', '&', "\xe4");
my @names = map { join('', 'vm-1-', map { $pieces[rand @pieces] } 0 .. rand 4) } 1 .. 2000;
is_deeply([grep { eval { $plugin->path({}, $_, 's') } } @names], [grep { !/[^vma01.-]/ } @names],
    'only harmless names reach a path');

subtest 'free space' => sub {
    no warnings 'redefine';
    local *PVE::Storage::Custom::Sheepdog::Cluster::sheep = sub (@) { die "no answer\n" };
    my $space = sub (%info) {
        my $info = { state => 'running', pools => [{ copies => 3 }], %info };
        return [eval { PVE::Storage::Custom::Sheepdog::Cluster::space({}, $info) }];
    };
    is_deeply($space->(), [], 'is never estimated');
    is_deeply($space->(state => 'waiting'), [0, 0], 'is none while the cluster does not serve');
};

subtest 'lock files' => sub {
    no warnings 'once';
    my $dir = tempdir(CLEANUP => 1);
    local $PVE::Storage::Custom::Sheepdog::Service::DIR = $dir;
    local $PVE::Storage::Custom::Sheepdog::Service::SYSTEMD = 0;
    my ($server, $device) =
        map { "PVE::Storage::Custom::Sheepdog::$_"->new('s', 'vm-1-disk-0') } qw(Server Device);
    $device->record(device => "$dir/gone");
    $_->stop for $server, $device;
    is_deeply([glob("$dir/*")], [], 'go with their services');

    my $task = sub {
        for (1 .. 50) {
            my $lock = $server->exclusive;
            mkdir("$dir/inside") or return 1;
            sleep(0.001);
            rmdir("$dir/inside");
            $server->remove_lock;
        }
        return 0;
    };
    my @pids = map { (fork() // die "fork: $!\n") || POSIX::_exit($task->()) } 1 .. 4;
    is_deeply([map { waitpid($_, 0) && $? } @pids], [(0) x 4], 'admit one task at a time');
};

done_testing;
