package PVE::Storage::Custom::Sheepdog::Server;

# The sheep-nbd that serves one volume or snapshot to QEMU, on a unix socket. It locks the VDI only
# while a client is connected, so an idle server hinders no other host.

use v5.36;

use parent qw(PVE::Storage::Custom::Sheepdog::Service);

use PVE::Storage::Custom::Sheepdog::Cluster qw(ask uptime wait_until);

use constant {
    SUFFIX => '',
    SWEEP_SECONDS => 600,    # pvestatd calls every 10 s, and a list of all VDIs asks every node
};

our $FREEZE_HOOK = '/usr/libexec/sheepdog/freeze-proxmox';

sub freeze_hook($self) { return $FREEZE_HOOK }

sub path($self) { return $self->file('sock') }

# Returns the inode numbers of the connections to the server.
sub connections($self) {
    open(my $table, '<', '/proc/net/unix') or die "open /proc/net/unix: $!\n";
    my ($path, $connected) = ($self->path, '03');
    return map { / $connected +(\d+) \Q$path\E$/ } <$table>;
}

# Starts the server unless it runs. An idle one is replaced if it serves something else.
sub start($self, $target, $identity, @options) {
    my $lock = $self->exclusive;
    my $serves = $self->description($target, $identity, @options);
    return if $self->pid && ($self->connections || $self->recorded('serves') eq $serves);
    $self->end;
    $self->launch($target, @options, '-t', '-k', $self->path);
    $self->record(serves => $serves);
    return;
}

# Ends the server and returns true, unless a client stays. A guest and a backup may share it.
sub stop($self) {
    my $lock = $self->exclusive;
    wait_until(2, sub { !$self->connections }) or return 0;
    $self->end;
    return 1;
}

# Ends the idle servers of a storage whose VDI no longer exists. Proxmox VE leaves a template active
# after a clone, and another host may delete it.
sub sweep($class, $scfg, $storeid) {
    state %swept;
    return if $swept{$storeid} && uptime() - $swept{$storeid} < SWEEP_SECONDS;
    opendir(my $dir, $PVE::Storage::Custom::Sheepdog::Service::DIR) or return;
    my @idle;
    for my $name (map { /\A([\w.-]+)\.sock\z/a } readdir($dir)) {
        my $server = $class->named($storeid, $name);
        my $serves = $server->recorded('serves');
        my ($target) = $serves =~ /\A\w+ \Q$storeid\E (.+)/ or next;
        push @idle, [$server, $serves, $target] if !$server->connections;
    }
    return if !@idle;
    $swept{$storeid} = uptime();
    my %exists = map { ($_->{kind} eq 's' ? "$_->{name}:$_->{tag}" : $_->{name}) => 1 }
        ask($scfg, 'vdi list')->@*;
    for (grep { !$exists{ $_->[2] } } @idle) {
        my ($server, $serves) = @$_;
        my $lock = $server->exclusive;
        $server->end if $server->recorded('serves') eq $serves && !$server->connections;
    }
    return;
}

1;
