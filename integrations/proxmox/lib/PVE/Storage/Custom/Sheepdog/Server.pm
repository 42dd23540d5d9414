package PVE::Storage::Custom::Sheepdog::Server;

# The sheep-nbd that serves one volume or snapshot on this host. It locks the VDI only while a
# client is connected, so an idle server hinders no other host.

use v5.36;

use Digest::SHA qw(sha256_hex);
use Fcntl qw(:flock);
use File::Path qw(make_path);
use Time::HiRes qw(sleep time);

use PVE::Storage::Custom::Sheepdog::Cluster qw(run);

our $DIR = '/run/sheepdog-pve';
our $SYSTEMD = -d '/run/systemd/system';

# A socket's path has at most 107 bytes, so a hash stands for the long names.
sub new($class, $storeid, $volname, $snap = undef) {
    my $hash = sha256_hex(join('/', $DIR, $storeid, $volname, $snap // ''));
    my ($name) = sprintf('%.32s-%.16s', $volname, $hash) =~ /\A([\w.-]+)\z/a
        or die "invalid volume name '$volname'\n";
    return bless { base => "$DIR/$name", unit => "sheepdog-pve-$name.service" }, $class;
}

sub path($self) { return "$self->{base}.sock" }

# Returns the inode numbers of the connections to the server.
sub connections($self) {
    open(my $table, '<', '/proc/net/unix') or die "open /proc/net/unix: $!\n";
    my ($path, $connected) = ($self->path, '03');
    return map { / $connected +(\d+) \Q$path\E$/ } <$table>;
}

# A living sheep-nbd holds the lock of its pid file, so a reused number misleads nobody.
sub pid($self) {
    open(my $file, '<', "$self->{base}.pid") or return;
    return if flock($file, LOCK_SH | LOCK_NB);
    return (<$file> =~ /\A(\d+)/)[0];
}

sub wait_until($seconds, $condition) {
    my $end = time + $seconds;
    until ($condition->()) {
        return 0 if time > $end;
        sleep(0.05);
    }
    return 1;
}

# Keeps other tasks away from this server while the returned handle lives.
my sub exclusive($self) {
    make_path($DIR, { mode => 0700 });
    open(my $lock, '>>', "$self->{base}.lock") or die "open $self->{base}.lock: $!\n";
    flock($lock, LOCK_EX) or die "lock $self->{base}.lock: $!\n";
    return $lock;
}

my sub end($self) {
    if ($SYSTEMD) {
        # This fails for a unit that does not exist.
        eval { run('systemctl', 'stop', $self->{unit}); 1 } or !$self->pid or die $@;
    } elsif (my $pid = $self->pid) {
        kill('TERM', $pid);
        wait_until(45, sub { !$self->pid }) or die "sheep-nbd (process $pid) does not end\n";
    }
    unlink("$self->{base}.serves");
}

# In a unit of its own the server outlives pvedaemon, returns after a crash, and stops after the
# guests when the host shuts down.
my sub launcher($self) {
    return ('sheep-nbd', '--fork') if !$SYSTEMD;
    my @properties = (
        'Type=notify', 'Restart=on-failure', 'RestartSec=1', 'StartLimitIntervalSec=0',
        'OOMScoreAdjust=-900', 'After=network-online.target sheep.service',
        'Before=pve-guests.service pve-ha-lrm.service',
    );
    return ('systemd-run', '--quiet', '--collect', "--unit=$self->{unit}",
        (map { "--property=$_" } @properties), 'sheep-nbd');
}

# Starts the server unless it runs. An idle one is replaced if its options or the VDI's $identity
# changed: sheep-nbd follows a renamed VDI, and the old name may belong to another guest by now.
# $identity also covers the token, which sheep-nbd reads only once.
sub start($self, $target, $identity, @options) {
    my $lock = exclusive($self);
    my ($link, $serves) = ("$self->{base}.serves", sha256_hex("$identity @options") =~ /(\w+)/);
    return if $self->pid && ($self->connections || (readlink($link) // '') eq $serves);
    end($self);
    my @own = ('-t', '-k', $self->path, '--pid-file', "$self->{base}.pid");
    if (!eval { run(launcher($self), @options, @own, '--', $target); 1 }) {
        my $error = $@;
        end($self);
        my $hint = $SYSTEMD ? " (see journalctl -u $self->{unit})" : '';
        die "cannot serve $target$hint: $error";
    }
    symlink($serves, $link) or die "create $link: $!\n";
    return;
}

# Ends the server and returns true, unless a client stays. A guest and a backup may share it.
sub stop($self) {
    my $lock = exclusive($self);
    wait_until(2, sub { !$self->connections }) or return 0;
    end($self);
    return 1;
}

1;
