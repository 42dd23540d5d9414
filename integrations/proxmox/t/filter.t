#!/usr/bin/perl
# What of a foreign definition may reach a configuration (P4). It needs no cluster.
use v5.36;
use lib qw(lib t/stubs);
use Test::More;

use PVE::Storage::Custom::Sheepdog::Definition qw(decode encode);
use PVE::Storage::Custom::Sheepdog::Filter qw(filter_definition);

my %how = (vmid => 100, storages => { old => 'new' }, bridges => { vmbr0 => 'vmbr1' });

sub definition($type, $config) {
    return { version => 1, type => $type, config => $config, firewall => '', storage => 'old',
        omitted => [], volume => 'vm-100-disk-0', saved => 1 };
}

# Returns the options that stay of a line, or the reason why the guest is refused.
sub kept($type, $line, %more) {
    my $config = $type eq 'lxc' && $line !~ /unprivileged/ ? "unprivileged: 1\n$line" : $line;
    my $result = eval { filter_definition(definition($type, $config), { %how, %more }) } // return $@;
    return join("\n", grep { $_ ne 'unprivileged: 1' } map { join(': ', @$_) } $result->{options}->@*);
}

sub lines($text) { return map { [split(' ', $_, 2)] } split(/\n/, $text) }

is(kept(@$_), $_->[1], "stays: $_->[1]") for lines(<<'END');
qemu name: web
qemu agent: 1,fstrim_cloned_disks=1
qemu serial0: socket
qemu usb0: spice,usb3=1
qemu rng0: source=/dev/urandom,max_bytes=1024
qemu ide2: none,media=cdrom
qemu meta: creation-qemu=10.0.2,ctime=1798761600
qemu net1: virtio=BC:24:11:00:00:01,bridge=vmbr00
lxc features: nesting=1,keyctl=0
lxc lxc.environment.runtime: A=b c
END

for my $case (lines(<<'END')) {
qemu args: -drive file=/etc/shadow
qemu hookscript: local:snippets/a.sh
qemu cicustom: user=local:snippets/a.yml
qemu scsi1: /dev/sda
qemu scsi1: /dev/disk/by-id/ata-A,backup=0
qemu hostpci0: 0000:01:00.0
qemu hostpci0: mapping=gpu,romfile=../../etc/shadow
qemu usb0: host=1-2
qemu serial0: /dev/ttyS0
qemu parallel0: /dev/parport0
qemu rng0: source=/dev/hwrng
qemu virtiofs0: share
qemu ivshmem: size=1,name=other
qemu hugepages: 2
lxc hookscript: local:snippets/a.sh
lxc mp0: /,mp=/host
lxc mp0: /dev/sda,mp=/host
lxc mp0: mp=/host,volume=/etc
lxc dev0: /dev/mem
lxc features: nesting=1,mknod=1
lxc features: mount=nfs
lxc lxc.apparmor.profile: unconfined
lxc lxc.hook.pre-start: /bin/sh
lxc lxc.mount.entry: / host none bind
lxc lxc.idmap: u 0 0 65536
END
    is(kept(@$case), '', "is dropped: $case->[1]");
    is(kept(@$case, trust => 1), $case->[1], 'but stays with --trust');
}

for my $case (lines(<<'END')) {
qemu scsi1: local:100/vm-100-disk-0.qcow2
qemu scsi1: new:vm-100-disk-0
qemu scsi1: old:vm-101-disk-0
qemu scsi1: size=1G,file=old:vm-1000-disk-0
qemu scsi1: old:vm-100-a/../../b
qemu unused0: old:base-101-disk-0
qemu efidisk0: old:vm-101-disk-0
qemu vmstate: old:vm-101-state-a
qemu cdrom: /dev/sda
qemu lock: backup
qemu keyboard: ../../etc/shadow
qemu cores: many
qemu future: 1
qemu [snapshot]
lxc ostype: ../../../tmp/a
lxc memory: much
lxc mp0: old:vm-101-disk-0,mp=/a
END
    is(kept(@$case, trust => $_), '', "is dropped with trust $_: $case->[1]") for 0, 1;
}

is(kept(lxc => 'lxc.cap.drop = '), '', 'an option in the form of LXC');
is(kept(qemu => "name: a\rargs: b"), '', 'a hidden second line');
is(kept(qemu => "ide2: $_,media=cdrom"), 'ide2: none,media=cdrom', "the CD $_ is ejected")
    for qw(cdrom local:iso/a.iso /dev/sda);
is(kept(qemu => 'scsi0: size=1G,file=old:vm-100-disk-0'), 'scsi0: new:vm-100-disk-0,size=1G', 'storage');
is(kept(lxc => 'net0: name=eth0,bridge=vmbr0'), 'net0: name=eth0,bridge=vmbr1', 'bridge');
is(kept(qemu => 'scsi0: old:vm-100-a,future=1', without => { scsi0 => 1 }), '', '--without');

like(kept($_->[0], $_->[1]), $_->[2], "is refused: " . $_->[1] =~ tr/\n/ /r) for
    [lxc => 'unprivileged: 0', qr/privileged container/],
    [lxc => '#unprivileged: 1', qr/privileged container/],
    [lxc => "unprivileged: 1\nunprivileged: 0", qr/twice/],
    [qemu => 'scsi0: old:vm-100-a,format=qcow2', qr/other than raw/],
    [qemu => 'scsi0: old:vm-100-a,file=/dev/sda', qr/invalid scsi0|not accept its scsi0/],
    [qemu => 'scsi0: old:vm-100-a,future=1', qr/--without scsi0/];
is(kept(lxc => 'unprivileged: 0', trust => 1), 'unprivileged: 0', 'a trusted privileged container');
is_deeply(filter_definition(definition(qemu => "args: \e[2J"), \%how)->{dropped},
    ['args: \x1b[2J (it is not an option)'], 'what is dropped is shown as text');

is_deeply(decode('{"config":"name: caf\u00c3\u00a9\n","firewall":"","omitted":[],"saved":1,'
    . '"storage":"old","type":"qemu","version":1,"volume":"vm-100-disk-0"}'),
    definition(qemu => "name: caf\xc3\xa9\n"), 'version 1 as it is stored');

subtest 'random definitions' => sub {
    srand(1);
    local $SIG{__WARN__} = sub($text) { fail($text) if $text =~ /Sheepdog/ };
    my @pieces = ("\n", "\nscsi0: ", "\nargs: ", "\nserial0: ", "\n#", "\r", ',', '=', ' ', ':', "\0",
        qw(file= volume= /dev/sda socket none media=cdrom old:vm-100-a old:vm-101-a), "\xe4");
    my (@unsafe, $disks);
    for (1 .. 3000) {
        my $config = join('', map { $pieces[rand @pieces] } 0 .. rand 7);
        my $result = eval { filter_definition(definition(qemu => $config), \%how) } or next;
        $disks += $result->{volumes}->@*;
        push @unsafe, grep {
            !/\A(?:serial0: socket(?:,socket)*|scsi0: (?:none|new:vm-100-[\w.-]+)(?:,[^\r\n]*)?)\z/
                && !/\Ascsi0: (?:[^,]+=[^,]*,)*(?:file=|volume=)?none(?:,|\z)/
                || /[ ,](?:file|volume)=(?!none(?:,|\z))/
        } map { join(': ', @$_) } $result->{options}->@*;
    }
    is_deeply(\@unsafe, [], 'only harmless options stay');
    ok($disks, 'among them disks');

    my $good = definition(qemu => "#caf\xc3\xa9\nname: a\n");
    is_deeply(decode(encode($good)), $good, 'a definition keeps its bytes');
    my @odd = (undef, [], {}, "\x{100}", "a\n", -1, 2, [[]]);
    my @values = ('', '[]', 'null', map { my $key = $_; map { encode({ %$good, $key => $_ }) } @odd } keys %$good);
    push @values, map { encode($good) =~ s/\A.{$_}\K./chr(rand 256)/er } 0 .. 150;
    my @errors = map { eval { filter_definition(decode($_), \%how); 1 } ? () : $@ } @values;
    is_deeply([grep { !/\Aits (?:definition|firewall) .*[^.]\n\z/ } @errors], [], 'damage gets a message');
};

done_testing;
