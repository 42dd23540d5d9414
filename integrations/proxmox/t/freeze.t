#!/usr/bin/perl
# The freeze hook, with a stand-in for qm. It needs no cluster.
use v5.36;
use lib qw(lib t/stubs);
use Cwd qw(getcwd);
use File::Temp qw(tempdir);
use IPC::Open2 qw(open2);
use Test::More;

use PVE::Storage::Custom::Sheepdog::Cluster qw(wait_until);
use PVE::Storage::Custom::Sheepdog::Definition qw(contents);

my $dir = $ENV{TEST_PVE} = tempdir(CLEANUP => 1);
$ENV{PATH} = getcwd() . "/t/stubs/bin:$ENV{PATH}";
plan skip_all => "systemd would not pass TEST_PVE on" if $> == 0 && -d '/run/systemd/system';
mkdir("$dir/qemu-server");

sub put($name, $text) { return PVE::Tools::file_set_contents("$dir/$name", "$text\n") }
sub agent() { return contents("$dir/agent") =~ s/\n//r }

# Returns the hook's exit status and output. $frozen is called with its process id.
sub hook(%case) {
    put('qemu-server/100.conf', "agent: @{[ $case{option} // 1 ]}\nscsi0: s:vm-100-disk-0,size=1G");
    put(agent => $case{agent} // 'thawed');
    local $ENV{SHEEP_VDI} = $case{vdi} // 'pve.vm-100-disk-0';
    my $pid = open2(my $out, my $in, 'bin/freeze-proxmox', $case{guest} // 'pve.100');
    my $output = <$out>;
    $case{frozen}->($pid) if $output eq "frozen\n";
    close($in);
    $output .= join('', <$out>);
    waitpid($pid, 0);
    return ($? >> 8) . " $output";
}

my $check = sub(@) { is(agent(), 'frozen', 'the guest is frozen') };
is(hook(frozen => $check), "0 frozen\n", 'a freeze');
is(agent(), 'thawed', 'ends with the input');
is(hook(frozen => $check, guest => 100, vdi => 'vm-100-disk-0'), "0 frozen\n", 'without a prefix');

like(hook($_->@[0, 1]), qr/\A3 .*$_->[2]/, "no freeze with $_->[0] $_->[1]") for
    [option => '0,fstrim_cloned_disks=1', 'has no agent'],
    [option => 'enabled=1,freeze-fs-on-backup=0', 'forbids'],
    [agent => 'dead', 'does not answer'],
    [agent => 'failing', 'failed to freeze /'],
    [vdi => 'pve.vm-100-disk', 'has no volume'],
    [vdi => 'lab.vm-100-disk-0', 'has no volume'],
    [guest => 'pve.101', 'does not exist'],
    [guest => 'web1', 'must end with a VMID'],
    [agent => 'frozen', 'frozen already'];
is(agent(), 'frozen', "another program's freeze stays");
like(hook(frozen => sub(@) { put(agent => 'thawed') }), qr/\A3 .*too early/s, 'an early thaw');

hook(frozen => sub($pid) { kill('KILL', $pid) });
ok(wait_until(30, sub { agent() eq 'thawed' }), 'the holder thaws when the hook is killed');
my $kill_holder = sub($pid) { kill(-9, qx(pgrep -P $pid) =~ /(\d+)/) };
like(hook(frozen => $kill_holder), qr/\A3 .*was killed/s, 'the hook notices a killed holder');
is(agent(), 'thawed', 'and thaws');

done_testing;
