package PVE::Storage::Custom::Sheepdog::Setup;

# The command setup of sheep-pve: a secure cluster, a tenant and the storage, on all hosts. Each
# step looks at what exists, so an interrupted setup is continued by repeating it (P7). The drives
# and the nodes are the work of `sheep setup` on each host.

use v5.36;

use File::Path qw(make_path);
use JSON::PP qw(decode_json);
use List::Util qw(any first min uniq);
use PVE::Cluster;
use PVE::INotify;
use PVE::SSHInfo;
use PVE::Storage;
use PVE::Tools;

use PVE::Storage::Custom::Sheepdog::Cluster qw(run sheep);
use PVE::Storage::Custom::Sheepdog::Definition ();
use PVE::Storage::Custom::Sheepdog::Upkeep ();

use constant JOIN_SECONDS => 120;

# Root needs no token at its own node.
my $PRELUDE = 'PATH=$PATH:/usr/sbin:/sbin; unset SHEEP_ADDRESS SHEEP_TOKEN SHEEP_TOKEN_FILE; ';

my sub quoted(@words) { return join(' ', map { "'" . s/'/'\\''/gr . "'" } @words) }

# Runs a program on a host, and returns its output. A hash at the end has options for run_command.
my sub on($host, @words) {
    my %options = (timeout => 0, input => '', ref($words[-1]) ? pop(@words)->%* : ());
    my @shell = ('bash', '-c', $PRELUDE . quoted(@words));
    my @command = $host->{ssh} ? ($host->{ssh}->@*, quoted(@shell)) : @shell;
    my $output = eval { run(@command, \%options) };
    return $output // die "$host->{name}: " . ($@ =~ s/\Acommand '.*' failed/$words[0] failed/sr);
}

# Returns name, role, drive and, for another host than this one, ssh. This host comes first.
my sub find_hosts($options) {
    my $local = PVE::INotify::nodename();
    my $members = PVE::Cluster::get_members() // {};
    my @names = uniq($local, sort keys %$members);
    my %drives;
    for my $word ($options->{drives}->@*) {
        my ($name, $drive) = $word =~ m{\A(?:([^=/]+)=)?(/.+)\z}s
            or die "invalid --drive '$word': use /dev/NAME or HOST=/dev/NAME\n";
        die "there is no host '$name': the hosts are @names\n"
            if $name && !any { $_ eq $name } @names;
        die "name one drive for each host, and add more later with `sheep node disk add`\n"
            if $drives{ $name // '' };
        $drives{ $name // '' } = $drive;
    }
    my @hosts;
    for my $name (@names) {
        my $drive = $drives{$name} // $drives{''};
        push @hosts, { name => $name, role => $drive ? 'data' : 'client', drive => $drive // '' };
        next if $name eq $local;
        die "host $name is offline\n" if !$members->{$name}{online};
        $hosts[-1]{ssh} = PVE::SSHInfo::ssh_info_to_command(PVE::SSHInfo::get_ssh_info($name));
    }
    my ($witness, $count) = ($options->{witness}, scalar(grep { $_->{drive} } @hosts));
    die "two nodes stop when either one fails: name a third machine with --witness HOST\n"
        if $count == 2 && !$witness;
    return @hosts if !$witness;
    die "--witness is for two hosts with drives, and there are $count\n" if $count != 2;
    if (my $member = first { $_->{name} eq $witness } @hosts) {
        die "the witness must be a third machine\n" if $member->{drive};
        $member->{role} = 'witness';
        return @hosts;
    }
    my @ssh = (qw(ssh -e none -o BatchMode=yes), "root\@$witness");
    return @hosts, { name => $witness, role => 'witness', drive => '', ssh => \@ssh };
}

my sub setup_command($host) {
    my @role = $host->{drive} ? ('--drive', $host->{drive}) : '--witness';
    return qw(sheep setup), @role, '--listen', $host->{listen};
}

# Gives a node its address, the step for its drive, and the cluster that it belongs to.
my sub plan($network, $host) {
    my %packages = (sheep => 'sheepdog', 'sheep-pve' => 'sheepdog-pve');
    for my $program ('sheep', $host->{role} eq 'witness' ? () : 'sheep-pve') {
        on($host, 'eval', "command -v $program || "
            . "{ echo 'the package $packages{$program} is not installed' >&2; false; }");
    }
    return if $host->{role} eq 'client';
    $host->{listen} = $network;
    if ($host->{role} eq 'witness' && on($host, qw(ip -o address show to), $network) eq '') {
        my $connection = on($host, 'eval', 'echo "$SSH_CONNECTION"');
        $host->{listen} = (split(' ', $connection))[2] // $network;
    }
    my $plan = decode_json(on($host, setup_command($host), qw(--dry-run --json)));
    $host->{address} = $plan->{address} =~ s/:7000\z//r;
    $host->@{qw(step cluster)} = ($plan->{drives}[0]{step} // 'keep', $plan->{cluster});
    return;
}

# Dies with the objections of all hosts.
my sub inspect($network, @hosts) {
    my $errors = '';
    for my $host (@hosts) {
        eval { plan($network, $host); 1 } or $errors .= $@ =~ s/Nothing was changed, because //r;
    }
    die "${errors}Nothing was changed.\n" if $errors;
    my @addresses = map { $_->{address} // () } @hosts;
    die "two of the nodes have the same address: @addresses\n" if uniq(@addresses) < @addresses;
    return;
}

# Returns the storage's options if it exists. It dies unless setup could have made it.
my sub existing_storage($self) {
    my $scfg = PVE::Storage::config()->{ids}{ $self->{storage} } or return;
    die "another storage has the name '$self->{storage}': choose one with --storage\n"
        if $scfg->{type} ne 'sheepdog' || ($scfg->{'sheepdog-prefix'} // '') ne "$self->{tenant}."
        || ($scfg->{'sheepdog-token-file'} // '') ne $self->{token_file};
    return $scfg;
}

# Examines all hosts, and changes nothing. $options has drives, network, witness, storage, tenant.
sub new($class, $options) {
    PVE::Cluster::check_cfs_quorum();    # without it, /etc/pve is read-only
    my $self = bless {%$options}, $class;
    $self->{token_file} =
        "$PVE::Storage::Custom::Sheepdog::Definition::DIR/priv/storage/$self->{storage}.token";
    existing_storage($self);
    my $storages = PVE::Storage::config()->{ids};
    for my $storeid (grep { $_ ne $self->{storage} } sort keys %$storages) {
        die "storage '$storeid' has the prefix '$self->{tenant}.': choose another --tenant\n"
            if ($storages->{$storeid}{'sheepdog-prefix'} // '') eq "$self->{tenant}.";
    }
    $self->{hosts} = [find_hosts($options)];
    inspect($self->{network}, $self->{hosts}->@*);
    $self->{data} = [grep { $_->{role} eq 'data' } $self->{hosts}->@*];
    $self->{nodes} = [$self->{data}->@*, grep { $_->{role} eq 'witness' } $self->{hosts}->@*];
    $self->{copies} = min(3, scalar($self->{data}->@*));
    return $self;
}

# Returns the rows of a table: host, address, and what happens there.
sub steps($self) {
    my %steps = (format => 'FORMAT %s', mount => 'mount %s and keep its data', keep => 'keep %s');
    my %roles = (witness => 'run a node that only votes', client => 'no node');
    return map {
        my $step =
            $roles{ $_->{role} } // sprintf("$steps{$_->{step}}, and run a node", $_->{drive});
        [$_->{name}, $_->{address} // '-', $step];
    } $self->{hosts}->@*;
}

sub summary($self) {
    my $copies =
        $self->{copies} == 1 ? 'one copy, which survives no failure' : "$self->{copies} copies";
    return "Unless they exist, it creates a secure cluster with $copies,\n"
        . "the tenant $self->{tenant} and the storage $self->{storage}.\n";
}

# Makes one cluster of the nodes. Returns a host whose node is a member.
my sub form_cluster($self) {
    my @nodes = $self->{nodes}->@*;
    my @members = grep { $_->{cluster} } @nodes;
    die 'the nodes belong to different clusters: '
        . join(', ', map { "$_->{name} to $_->{cluster}" } @members) . "\n"
        if uniq(map { $_->{cluster} } @members) > 1;
    my $first = $members[0] // $nodes[0];
    if (!@members) {
        die "storage '$self->{storage}' exists, but none of these nodes belongs to a cluster\n"
            if existing_storage($self);
        say "$first->{name}: creating the cluster";
        on($first, setup_command($first), '--force', '--copies', $self->{copies});
    }
    for my $host (@members) {
        say "$host->{name}: starting the node";
        on($host, setup_command($host));
    }
    for my $host (grep { !$_->{cluster} && $_ != $first } @nodes) {
        say "$host->{name}: joining the cluster";
        my $token = on($first, qw(sheep cluster token create --raw));
        on($host, setup_command($host), qw(--force --join -), { input => $token });
    }
    on($first, qw(sheep cluster wait --available --timeout), JOIN_SECONDS . 's');
    return $first;
}

my sub create_tenant($self, $host) {
    my $tenant = $self->{tenant};
    my $has = sub($kind) { on($host, 'sheep', $kind, qw(list --raw)) =~ /^\Q$tenant\E /m };
    on($host, qw(sheep tenant create -f), $tenant) if !$has->('tenant');

    # A tenant whose storage exists has the rights that the operator wants it to have.
    if (!existing_storage($self)) {
        my $settings = PVE::Storage::Custom::Sheepdog::Upkeep::SETTINGS;
        eval { on($host, qw(sheep tenant set), $tenant, '--may-set', $settings) }
            // warn "The storage cannot set snapshot rules and mirrors: $@";
    }
    return if -e $self->{token_file};
    make_path($self->{token_file} =~ s{/[^/]+\z}{}r);
    my @command =
        $has->('access') ? (qw(token create), $tenant) : ('create', $tenant, '--tenant', $tenant);
    my $token = on($host, qw(sheep access), @command);
    PVE::Tools::file_set_contents($self->{token_file}, $token, 0600);
    return;
}

my sub create_storage($self) {
    my $scfg = existing_storage($self);
    my $listed = $scfg ? $scfg->{'sheepdog-address'} // '' : '';
    my $addresses = join(',', uniq(split(/,/, $listed), map { $_->{address} } $self->{data}->@*));
    my %options = ('sheepdog-address' => $addresses, 'sheepdog-token-file' => $self->{token_file});
    my $info = eval { decode_json(sheep(\%options, 'cluster info', '--json')) };
    die "the token in $self->{token_file} is not one of tenant $self->{tenant}: move that file "
        . "away, and repeat the command\n$@"
        if !$info || ($info->{space}{tenant}{name} // '') ne $self->{tenant};
    if (!$scfg) {
        run(qw(pvesm add sheepdog), $self->{storage}, qw(--shared 1), '--content', 'images,rootdir',
            '--sheepdog-prefix', "$self->{tenant}.",
                map { ("--$_", $options{$_}) } sort keys %options);
    } elsif ($addresses ne $listed) {
        run(qw(pvesm set), $self->{storage}, '--sheepdog-address', $addresses);
    }
    return;
}

sub carry_out($self) {
    my $host = form_cluster($self);
    say "Creating the tenant $self->{tenant} and the storage $self->{storage}";
    create_tenant($self, $host);
    create_storage($self);

    # The doctor reports a cluster that is not healthy by then. Its exit status is 1 for a warning.
    say 'Running `sheep cluster doctor`';
    eval { on($host, qw(sheep cluster wait --healthy --timeout), JOIN_SECONDS . 's') };
    print on($host, 'eval', 'sheep cluster doctor 2>&1 || true');
    say "Storage $self->{storage} is ready.";
    return;
}

1;
