package Fixture;

# What the tests with a cluster share. Directories for sockets stand for hosts.

use v5.36;

use Exporter qw(import);
use Test::More;

use PVE::Storage::Custom::SheepdogPlugin;

our @EXPORT = qw(on_host refused $MiB $plugin);

our $plugin = 'PVE::Storage::Custom::SheepdogPlugin';
our $MiB = 1 << 20;

($ENV{PATH}) = $ENV{PATH} =~ /(.*)/;
delete @ENV{qw(IFS CDPATH ENV BASH_ENV)};

# Tests see no guests of the machine that they run on.
$PVE::Storage::Custom::Sheepdog::Definition::DIR = '/nonexistent';
$PVE::Storage::Custom::Sheepdog::Server::FREEZE_HOOK = '';

sub on_host($dir) { return $PVE::Storage::Custom::Sheepdog::Service::DIR = $dir }

sub refused($code, $words, $name) {
    return like(eval { $code->(); 'it worked' } // $@, $words, $name);
}

1;
