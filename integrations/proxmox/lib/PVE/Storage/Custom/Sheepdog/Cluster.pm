package PVE::Storage::Custom::Sheepdog::Cluster;

# Runs the command sheep for the cluster of one storage.

use v5.36;

use Digest::SHA;
use Exporter qw(import);
use JSON::PP ();
use List::Util qw(max min);
use PVE::Tools;
use Time::HiRes qw(CLOCK_MONOTONIC clock_gettime sleep);

our @EXPORT_OK =
    qw(ask await_cluster flags is_serving run sheep space token_digest untaint uptime wait_until);

our $TIMEOUT = 120;    # seconds for one command; 0 means no limit
our $MIN_WAIT = 60;    # seconds that a guest's start waits for the cluster, at least

use constant {
    BOOT_WAIT => 600,    # the default of sheepdog-boot-wait
    BUSY_WAIT => 30,    # seconds; the cluster gives a snapshot up after 20
};

sub untaint($text) { return ($text =~ /\A(.*)\z/s)[0] }

# Returns the seconds since the host started. The time of day often jumps soon after that.
sub uptime() { return clock_gettime(CLOCK_MONOTONIC) }

sub wait_until($seconds, $condition, $pause = 0.05) {
    my $end = uptime() + $seconds;
    until ($condition->()) {
        return 0 if uptime() > $end;
        sleep($pause);
    }
    return 1;
}

# Returns --NAME=VALUE for each of these names, if the storage has the option sheepdog-NAME.
sub flags($scfg, @names) {
    return map { "--$_=" . $scfg->{"sheepdog-$_"} } grep { defined $scfg->{"sheepdog-$_"} } @names;
}

# Returns the file with the token for a secure cluster, if the storage names one.
sub token_file($scfg) { return $scfg->{'sheepdog-token-file'} // () }

# Returns a text that changes when the token is replaced.
sub token_digest($scfg) {
    return map { Digest::SHA->new(256)->addfile($_)->hexdigest } token_file($scfg);
}

# Returns a program's output, or dies with its error message. Proxmox VE runs in taint mode, so the
# words are untainted here. No shell sees them. A hash at the end has options for run_command.
sub run(@command) {
    my %options = ref($command[-1]) ? pop(@command)->%* : ();
    my ($out, $errors) = ('', '');
    eval {
        PVE::Tools::run_command(
            [map { untaint($_) } @command],
            timeout => $TIMEOUT,
            outfunc => sub($line, @) { $out .= "$line\n" },
            errfunc => sub($line, @) { $errors .= "$line\n" },
            %options,
        );
        1;
    } or die $errors || $@;
    return untaint($out);
}

sub sheep($scfg, $command, @words) {
    my %token = map { (SHEEP_TOKEN => '', SHEEP_TOKEN_FILE => $_) } token_file($scfg);
    local @ENV{ keys %token } = values %token;
    my @command = ('sheep', split(' ', $command), flags($scfg, 'address'), @words);

    # A rule takes its snapshots at any time, and the cluster refuses some changes meanwhile.
    my ($output, $error);
    wait_until(min($TIMEOUT || BUSY_WAIT, BUSY_WAIT), sub {
        $output = eval { run(@command) };
        $error = $@;
        return defined($output) || $error !~ /\b(?:a|another) snapshot of \S+ is being taken/;
    }, 0.25);
    return $output // die $error;
}

# With snapshot rules a list has thousands of rows. Proxmox VE has the faster module.
my $JSON = (eval { require JSON::XS; 'JSON::XS' } // 'JSON::PP')->new->utf8;

sub ask($scfg, $command, @words) { return $JSON->decode(sheep($scfg, $command, '--json', @words)) }

# Returns the bytes that the storage's guests can still write, and those that they use.
sub space($scfg, $info) {
    my $space = eval { ask($scfg, 'cluster space', flags($scfg, qw(copies compress class))) };
    return $space->{pools}[0]->@{qw(available used)} if $space;
    return (0, 0) if !is_serving($info);
    die $@;
}

sub is_serving($info) { return $info->{state} =~ /\A(running|degraded)\z/ ? 1 : 0 }

# Waits until the cluster serves. Proxmox VE tries each guest once when a host boots, and after a
# power cut the other hosts may come later. When the time is over this returns all the same: a part
# of the cluster may be enough, and otherwise the caller's next command reports the error.
sub await_cluster($scfg) {
    state %checked;    # when, by address: one check is enough for all volumes of a guest
    my $checked = \$checked{ $scfg->{'sheepdog-address'} // '' };
    return if $$checked && uptime() - $$checked < 5;
    my $seconds = max($MIN_WAIT, ($scfg->{'sheepdog-boot-wait'} // BOOT_WAIT) - uptime());
    my $reported = '';
    wait_until($seconds, sub {
        my $info = eval { ask($scfg, 'cluster info') };
        return 1 if $info && is_serving($info);
        my $reason = $info ? "$info->{text}\n" : $@;
        warn "waiting for the Sheepdog cluster: $reason" if $reason ne $reported;
        $reported = $reason;
        return 0;
    }, 2);
    $$checked = uptime();
    return;
}

1;
