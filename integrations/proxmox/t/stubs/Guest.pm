package Guest;

# A true QEMU without a system to boot. Its monitor reads and writes the disk as a guest would.

use v5.36;

use IPC::Open3 qw(open3);
use JSON::PP qw(decode_json encode_json);

# The options must define a disk called "disk". Dies with QEMU's words if it does not start.
sub new($class, @options) {
    my $self = bless { said => '' }, $class;
    $self->{pid} = open3($self->{in}, $self->{out}, undef,
        qw(stdbuf -oL qemu-system-x86_64 -accel tcg -m 16 -nodefaults -display none -qmp stdio),
        @options, '-device', 'virtio-blk-pci,id=vda,drive=disk');
    $self->qmp('qmp_capabilities');
    return $self;
}

sub qmp($self, $command, %arguments) {
    local $SIG{PIPE} = 'IGNORE';
    syswrite($self->{in}, encode_json({ execute => $command, arguments => \%arguments }) . "\n");
    while (my $line = readline($self->{out})) {
        $self->{said} .= $line;
        my $answer = $line =~ /\A\{/ ? decode_json($line) : next;
        die "$command: $answer->{error}{desc}\n" if $answer->{error};
        return $answer->{return} if exists $answer->{return};
    }
    die "QEMU ended: $self->{said}";
}

# Reads or writes 4 KiB of one byte, and says whether that worked.
sub io($self, $verb, $byte, $offset = 0) {
    $self->{said} = '';
    $self->qmp('human-monitor-command',
        'command-line' => qq{qemu-io -d vda/virtio-backend "$verb -P $byte $offset 4k"});
    return 1 if $self->{said} =~ m{4096/4096} && $self->{said} !~ /failed/;
    warn $self->{said};
    return 0;
}

sub DESTROY($self) {
    return if !$self->{pid};
    local $?;
    kill('TERM', $self->{pid});
    waitpid($self->{pid}, 0);
}

1;
