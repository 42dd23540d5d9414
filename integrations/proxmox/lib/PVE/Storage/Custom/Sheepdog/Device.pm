package PVE::Storage::Custom::Sheepdog::Device;

# The sheep-nbd that attaches one volume or snapshot as a kernel device, for programs that do not
# speak NBD. A writable device locks its VDI for as long as it is attached. It has two more files:
#
#   .device   a link to /dev/nbdN
#   .backend  a link whose text is the kernel's name for what is behind that device

use v5.36;

use parent qw(PVE::Storage::Custom::Sheepdog::Service);

use PVE::Storage::Custom::Sheepdog::Cluster qw(run wait_until);

use constant {
    SUFFIX => '-kernel',
    CLOSE_SECONDS => 10,    # swtpm ends after its QEMU, and a container's mounts after its init
};

my sub attribute($node, $name) {
    my ($block) = $node =~ m{\A/dev/(nbd\d+)\z} or return '';
    open(my $file, '<', "/sys/block/$block/$name") or return '';
    return (<$file> // '') =~ s/\n\z//r;
}

# Returns /dev/nbdN if the volume is attached. The kernel reuses the numbers, so the link alone
# could lead to another guest's data.
sub node($self) {
    my ($node, $backend) = map { $self->recorded($_) } qw(device backend);
    return $backend ne '' && attribute($node, 'backend') eq $backend ? $node : undef;
}

# Returns a name of the device that is known before it is attached.
sub path($self) { return $self->file('device') }

sub size($self) { return 512 * (attribute($self->node // '', 'size') || 0) }

# Detaches the device and ends its sheep-nbd. Returns the reason if the device stays.
my sub detach($self) {
    if (my $node = $self->node) {
        my $failure = eval { run('sheep-nbd', '-d', $node); '' } // $@;
        return $failure if $failure && $self->node;
        warn $failure if $failure;    # it is detached, but its last flush has failed
    }
    unlink(map { $self->file($_) } qw(backend device));
    $self->end;
    return '';
}

# Attaches the device unless it is attached, and returns /dev/nbdN. An unused one is replaced if it
# serves something else. One that is in use and has lost its sheep-nbd gets a new one.
sub start($self, $target, $identity, @options) {
    my $lock = $self->exclusive;
    my $serves = $self->description($target, $identity, @options);
    return $self->node if $self->node && $self->pid && $self->recorded('serves') eq $serves;
    my $wanted = '/dev/nbd';    # any free one
    if (detach($self)) {
        return $self->node if $self->pid;
        $wanted = $self->node // $wanted;
        $self->end;
    }
    run('modprobe', 'nbd') if !-d '/sys/module/nbd';
    my ($node) = ($self->launch($target, @options, '-c', $wanted) . $wanted) =~ m{(/dev/nbd\d+)}
        or die "sheep-nbd named no device for $target\n";
    $self->record(device => $node);
    $self->record(backend => attribute($node, 'backend') || die "$node is not attached\n");
    $self->record(serves => $serves);
    return $node;
}

# Detaches the device, or dies if it stays in use.
sub stop($self) {
    return if !$self->pid && !$self->recorded('device');
    my $lock = $self->exclusive;
    my $reason;
    wait_until(CLOSE_SECONDS, sub { !($reason = detach($self)) }, 0.25) or die $reason;
    $self->remove_lock;
    return;
}

1;
