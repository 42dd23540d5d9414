package PVE::Storage::Custom::Sheepdog::Upkeep;

# Keeps the settings of volumes, and the definitions of their guests, up to date in the cluster.
# Each host does this for its own guests. docs/design/proxmox.md has the rules P1 and P2.

use v5.36;

use Digest::SHA qw(sha256_hex);
use Exporter qw(import);
use Fcntl qw(:flock);
use File::Path qw(make_path);
use List::Util qw(any first max shuffle);

use PVE::Storage::Custom::Sheepdog::Cluster qw(ask sheep untaint uptime);
use PVE::Storage::Custom::Sheepdog::Definition
    qw(config_files decode encode has_agent has_tag load named_volumes);
use PVE::Storage::Custom::Sheepdog::Service;
use PVE::Storage::Custom::Sheepdog::Volume qw($SCRATCH $VOLNAME prefix volumes);

our @EXPORT_OK = qw(configure_new keep_guests snapshot_rule);

# A list of all VDIs asks every node. So it is fetched only after a change on this host, and at
# these intervals, in seconds.
our $REPAIR_SECONDS = 300;
our $RETRY_SECONDS = 60;

use constant {
    GUESTS_MAX => 10,    # that one call changes
    SETTINGS => 'guest,snapshots,mirror,backup',    # that a tenant needs the right to set
    DEFINITION => PVE::Storage::Custom::Sheepdog::Definition::ATTRIBUTE,
    OWN_RULE => 'pve.snapshots',    # the attribute with the rule that the plugin gave a volume
    NO_AGENT => 'sheep-no-agent',    # with this attribute, an unfrozen guest is no finding
};

# Returns the option sheepdog-snapshots as the cluster spells it: '' for none, undef if it is unset.
sub snapshot_rule($scfg) {
    my $text = $scfg->{'sheepdog-snapshots'} // return undef;
    return '' if $text eq 'none';
    my @periods = qw(hourly daily weekly monthly yearly);
    my %counts;
    for my $part ($text eq '' ? '' : split(/,/, $text, -1)) {
        my ($count, $period) = $part =~ /\A\s*([1-9]\d*)\s+(\w+)\s*\z/a;
        die "invalid sheepdog-snapshots: write it like '24 hourly, 7 daily', or 'none'\n"
            if !$count || $count > 10_000 || $counts{$period} || !any { $_ eq $period } @periods;
        $counts{$period} = $count;
    }
    return join(', ', map { "$counts{$_} $_" } grep { $counts{$_} } @periods);
}

# Returns why the storage cannot change a setting, or '' if it can. $info is the cluster's status.
my sub obstacle($info, $key) {
    my $tenant = $info->{space}{tenant} or return '';
    return '' if any { $_ eq $key } ($tenant->{maySet} // [])->@*;
    return "an operator has to allow it with `sheep tenant set $tenant->{name} --may-set "
        . SETTINGS . '`';
}

# pvestatd would repeat a warning for ever.
my sub warn_hourly($text) {
    state %warned;
    delete @warned{ grep { uptime() - $warned{$_} > 3600 } keys %warned };
    warn $text if !$warned{$text};
    $warned{$text} //= uptime();
    return;
}

my sub warn_of_obstacles($storeid, $scfg, $info) {
    for my $key (grep { ($scfg->{"sheepdog-$_"} || 'none') ne 'none' } qw(snapshots mirror)) {
        my $obstacle = obstacle($info, $key) or next;
        warn_hourly("storage '$storeid': sheepdog-$key has no effect: $obstacle\n");
    }
    return;
}

# Returns the settings of a volume that have to change, as keys and values. An option that the
# storage does not have changes nothing: a promoted site must not end its mirrors by default.
# $mirrored is true, false or undef, like that option.
my sub setting_changes($scfg, $row, $mirrored) {
    my ($prefix, $rule) = (prefix($scfg), snapshot_rule($scfg));
    my $name = $prefix . $row->{vmid};
    my $own_name = qr/\A\Q$prefix\E\d+\z/;
    my $own_rule = $row->{attributes}{ +OWN_RULE } // '';
    my @table = (    # the key, the value that it should have, and the values that are the plugin's
        [guest => $name, $own_name],
        [mirror => defined($mirrored) ? ($mirrored ? $name : '') : undef, $own_name],
        [snapshots => $row->{volname} =~ /\Abase-/ ? '' : $rule, qr/\A\Q$own_rule\E\z/],
    );
    return map {
        my ($key, $wanted, $own) = @$_;
        my $now = $row->{settings}{$key} // '';
        defined($wanted) && $now ne $wanted && ($now eq '' || $now =~ $own) ? ($key, $wanted) : ();
    } @table;
}

# Returns the commands that give a volume these attributes, as arguments of sheep(). Those that are
# undef are deleted.
my sub attribute_commands($row, %attributes) {
    return map {
        my ($now, $wanted) = ($row->{attributes}{$_} // '', $attributes{$_} // '');
        $now eq $wanted ? ()
            : $wanted eq '' ? ['vdi setattr', '-d', $row->{name}, $_]
            : ['vdi setattr', $row->{name}, $_, { input => $wanted }];
    } sort keys %attributes;
}

# Returns the steps that bring a volume's settings up to date. A step is a list of commands that
# ends at the first failure. Each setting has its own, so that no refusal blocks another.
my sub setting_steps($scfg, $info, $row, $mirrored) {
    my %changes = setting_changes($scfg, $row, $mirrored);
    delete @changes{ grep { obstacle($info, $_) } keys %changes };

    # A shorter rule deletes snapshots. Nobody can confirm that here: the changed option does.
    my %force = $changes{snapshots} ? (snapshots => ['-f']) : ();
    my %steps = map {
        $_ => [['vdi set', ($force{$_} // [])->@*, $row->{name}, "$_=$changes{$_}"]]
    } keys %changes;

    # The rule is recorded after it was set. If that is cut short, the next call records it.
    my $rule = $changes{snapshots} // $row->{settings}{snapshots} // '';
    push $steps{snapshots}->@*, attribute_commands($row, OWN_RULE, $rule)
        if $rule eq '' || $rule eq (snapshot_rule($scfg) // '');
    return grep { @$_ } @steps{ sort keys %steps };
}

my sub is_mirrored($scfg, $definition) {
    return has_tag($definition, 'no-mirror') ? 0 : $scfg->{'sheepdog-mirror'};
}

# Gives a new volume its settings. A failure is only a warning, since keep_guests repairs it.
sub configure_new($storeid, $scfg, $volname) {
    my (undef, $vmid) = $volname =~ /\A$VOLNAME\z/;
    my $row = { name => prefix($scfg) . $volname, volname => $volname, vmid => $vmid };
    eval {
        my $info = ask($scfg, 'cluster info');
        if ($volname =~ $SCRATCH || $volname =~ /\Avm-\d+-state-/) {    # no definition names these
            sheep($scfg, 'vdi set', $row->{name}, 'backup=false') if !obstacle($info, 'backup');
            return 1;
        }
        warn_of_obstacles($storeid, $scfg, $info);

        # A tenant's defaults are settings of an operator.
        $row = { %$row, ask($scfg, 'vdi list', $row->{name})->[-1]->%* }
            if ($info->{space}{tenant} // {})->{defaults};

        # The tags of a guest that is being created are not known yet, and may forbid a mirror. Its
        # disks are still being filled, so a rule's first snapshot would be useless.
        my $file = config_files()->{$vmid};
        my ($definition, $lock) = $file ? load($storeid, $vmid, $file) : ();
        my $known = $definition && ($lock // '') !~ /\A(?:create|clone|migrate)\z/;
        my $mirrored = $known ? is_mirrored($scfg, $definition) : undef;
        my $terms = $known ? $scfg : { %$scfg, 'sheepdog-snapshots' => undef };
        sheep($scfg, @$_) for map { @$_ } setting_steps($terms, $info, $row, $mirrored);
        1;
    } or warn "volume '$volname' gets its settings later: $@";
    return;
}

# Returns the attribute for the volume that holds a definition: the present one if it is current.
my sub definition_value($definition, $row) {
    my $old = $row->{attributes}{ +DEFINITION };
    my %new = (%$definition, volume => $row->{volname});
    my $saved = eval { decode($old // '')->{saved} };
    return $old if $saved && encode({ %new, saved => $saved + 0 }) eq encode(decode($old));
    return encode({ %new, saved => time });
}

# Returns the steps for a guest, whose volumes are @rows.
my sub guest_steps($scfg, $info, $definition, @rows) {
    my %named = map { $_ => 1 } named_volumes($definition);
    my @named = grep { $named{ $_->{volname} } } @rows;
    return if !@named || any { $_->{standby} } @named;

    # Proxmox VE deletes and recreates a cloud-init volume freely, and people delete unused ones.
    my $holder = (first {
        $_->{volname} !~ /-cloudinit\z/ && $definition->{config} !~ /^unused.*:\Q$_->{volname}\E$/m
    } @named) // $named[0];
    my $mirrored = is_mirrored($scfg, $definition);
    my %held = (
        DEFINITION, definition_value($definition, $holder),
        NO_AGENT, has_agent($definition) ? undef : 'true',
    );

    # The new holder comes first, so that the guest is never without a definition.
    my %none = map { $_ => undef } keys %held;
    my @move = (attribute_commands($holder, %held),
        map { attribute_commands($_, %none) } grep { $_ != $holder } @named);
    return (@move ? \@move : ()), map { setting_steps($scfg, $info, $_, $mirrored) } @named;
}

# Updates up to GUESTS_MAX guests, and returns in how many seconds to look again.
my sub update($storeid, $scfg, $info, $definitions, $deadline) {
    my ($changed, $pause, %rows) = (0, $REPAIR_SECONDS);
    push $rows{ $_->{vmid} }->@*, $_ for volumes($scfg);
    for my $vmid (shuffle(grep { $rows{$_} } keys %$definitions)) {
        my @steps = guest_steps($scfg, $info, $definitions->{$vmid}, $rows{$vmid}->@*) or next;
        return 0 if $changed++ >= GUESTS_MAX;
        for my $step (@steps) {
            for my $command (@$step) {
                my $left = int($deadline - uptime());
                return 0 if $left < 5;
                local $PVE::Storage::Custom::Sheepdog::Cluster::TIMEOUT = $left;
                next if eval { sheep($scfg, @$command); 1 };
                warn_hourly("storage '$storeid', guest $vmid: $@");
                $pause = $RETRY_SECONDS;
                last;
            }
        }
    }
    return $pause;
}

# Does a part of the upkeep, if any is due, and ends before $deadline, which is an uptime. The file
# STORAGE.guests has a digest of what was last seen and the uptime of the next look, and is the
# lock that keeps pvestatd and other callers apart.
sub keep_guests($storeid, $scfg, $info, $deadline) {
    my $files = config_files();
    return if !%$files;
    my $dir = $PVE::Storage::Custom::Sheepdog::Service::DIR;
    make_path($dir, { mode => 0700 });
    open(my $state, '+>>', untaint("$dir/$storeid.guests"))
        or die "open $dir/$storeid.guests: $!\n";
    flock($state, LOCK_EX | LOCK_NB) or return;

    my %definitions;
    for my $vmid (keys %$files) {
        my ($definition, $lock) = load($storeid, $vmid, $files->{$vmid});
        $definitions{$vmid} = $definition if $definition && !$lock && named_volumes($definition);
    }
    return if !%definitions;
    my @terms = ($scfg->@{qw(sheepdog-snapshots sheepdog-mirror)}, $info->{cluster});
    push @terms, map { obstacle($info, $_) } sort(split(/,/, SETTINGS));
    my $digest = sha256_hex(encode([\%definitions, @terms]));
    seek($state, 0, 0);
    my ($seen, $due) = split(' ', <$state> // '');
    return if ($seen // '') eq $digest && uptime() < $due;

    warn_of_obstacles($storeid, $scfg, $info);
    local $PVE::Storage::Custom::Sheepdog::Cluster::TIMEOUT = max(1, int($deadline - uptime()));
    my $pause = eval { update($storeid, $scfg, $info, \%definitions, $deadline) };
    warn_hourly("storage '$storeid' cannot store its guests' definitions: $@") if !defined($pause);
    truncate($state, 0);
    seek($state, 0, 0);
    printf {$state} "%s %d\n", $digest, uptime() + ($pause // $RETRY_SECONDS);
    return;
}

1;
