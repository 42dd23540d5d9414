package PVE::Storage::Custom::Sheepdog::Recovery;

# The commands guests, adopt and drill of sheep-pve. They create guests from the definitions that
# came with their volumes. They overwrite nothing, and start nothing (P3).

use v5.36;

use List::Util qw(any first min uniq);
use PVE::Storage;
use PVE::Tools;

use PVE::Storage::Custom::Sheepdog::Cluster qw(ask flags sheep);
use PVE::Storage::Custom::Sheepdog::Definition qw(contents decode named_volumes);
use PVE::Storage::Custom::Sheepdog::Filter qw(filter_definition printable);
use PVE::Storage::Custom::Sheepdog::Volume qw(created prefix volumes);

our $INTERFACES = '/sys/class/net';

use constant ATTRIBUTE => PVE::Storage::Custom::Sheepdog::Definition::ATTRIBUTE;

my sub pve_path($name) { return "$PVE::Storage::Custom::Sheepdog::Definition::DIR/$name" }

# Returns scfg, volumes by name, and writers by VDI. It asks the cluster once for each storage.
my sub storage($self, $storeid) {
    return $self->{storages}{$storeid} //= do {
        my $scfg = PVE::Storage::storage_config(PVE::Storage::config(), $storeid);
        die "storage '$storeid' is not of the type sheepdog\n" if $scfg->{type} ne 'sheepdog';
        my @writers = grep { !$_->{readOnly} } ask($scfg, 'vdi lock list')->@*;
        +{
            scfg => $scfg,
            volumes => { map { $_->{volname} => $_ } volumes($scfg) },
            writers => { map { $_->{name} => $_->{owner} } @writers },
        };
    };
}

# The newest definition counts. Its writer chooses the time, so one from the future comes last.
my sub rank($definition) { return $definition->{saved} > time + 3600 ? 0 : $definition->{saved} }

# Finds the guests of a storage. Each has rows, and a definition or the error that it has none.
sub new($class, $storeid) {
    my $self = bless { storeid => $storeid, guests => {} }, $class;
    my $volumes = storage($self, $storeid)->{volumes};
    for my $row (map { $volumes->{$_} } sort keys %$volumes) {
        my $guest = $self->{guests}{ $row->{vmid} } //=
            { error => "none of its volumes has a definition\n" };
        push $guest->{rows}->@*, $row;
        my $value = $row->{attributes}{ +ATTRIBUTE } // next;
        my $definition = eval { decode($value) } or $guest->{error} = $@;
        next if !$definition || $definition->{volume} ne $row->{volname};
        next if !any { $_ eq $row->{volname} } named_volumes($definition);
        $guest->{definition} = $definition
            if !$guest->{definition} || rank($definition) > rank($guest->{definition});
    }
    return $self;
}

sub vmids($self) { return sort { $a <=> $b } keys $self->{guests}->%* }

my sub config_file($vmid) {
    return first { -e } glob(pve_path("nodes/*/{qemu-server,lxc}/$vmid.conf"));
}

# Returns yes if the guest exists in this installation, and other if another one has its VMID.
sub here($self, $vmid) {
    my $config = contents(config_file($vmid) // return 'no') // return 'no';
    my @named = named_volumes({ storage => $self->{storeid}, config => $config });
    return (any { /\A\w+-$vmid-/ } @named) ? 'yes' : 'other';
}

# Returns a note if the storage's key does not open one of these volumes.
my sub key_note($storage, @rows) {
    for my $row (grep { $_->{encryption} } @rows) {
        my @key = flags($storage->{scfg}, 'key-file') or return 'encrypted: set sheepdog-key-file';
        my $error = $storage->{key_errors}{ $row->{encryption}{key} } //=
            eval { sheep($storage->{scfg}, 'vdi read', @key, $row->{name}, 0, 512); '' } // $@;
        return 'the key file does not open it: ' . printable($error =~ s/\n\z//r) if $error;
    }
    return;
}

# Returns the time of the round or the backup that a volume equals, if that is known.
my sub data_time($row) {
    my @copies = grep { $_->{tag} =~ /\A(?:mirror|backup)-/ } $row->{snapshots}->@*;
    return if !@copies;
    my $unchanged = !$row->{used} && $row->{snapshots}[-1] == $copies[-1];
    return $row->{standby} || $unchanged ? created($copies[-1]) : ();
}

my sub role($row) {
    return $row->{standby} ? 'standby' : $row->{superseded} ? 'superseded'
        : $row->{settings}{mirror} ? 'primary' : 'not mirrored';
}

# Returns what `sheep-pve guests` shows of a guest.
sub describe($self, $vmid) {
    my ($guest, $storage) = ($self->{guests}{$vmid}, storage($self, $self->{storeid}));
    my ($definition, $here, @rows) = ($guest->{definition}, $self->here($vmid), $guest->{rows}->@*);
    my ($name, @notes);
    if ($definition) {
        ($name) = $definition->{config} =~ /^(?:host)?name: *([\w.-]+)/am;
        my @named = grep { /\A\w+-$vmid-/ } named_volumes($definition);
        @rows = map { $storage->{volumes}{$_} // () } @named;
        push @notes, map { "$_ is missing" } grep { !$storage->{volumes}{$_} } @named;
    } else {
        push @notes, $guest->{error} =~ s/\n\z//r;
    }
    my @times = map { data_time($_) } grep { $_->{standby} || $here ne 'yes' } @rows;
    return {
        vmid => $vmid + 0,
        name => $name,
        here => $here,
        volumes => [map { $_->{volname} } @rows],
        dataFrom => @times == @rows ? min(@times) : undef,
        role => join(', ', uniq(map { role($_) } @rows)),
        notes => [@notes, key_note($storage, @rows)],
    };
}

my sub option($plan, $key) { return first { $_->[0] eq $key } $plan->{options}->@* }

my sub drop($plan, $key) {
    $plan->{options} = [grep { $_->[0] ne $key } $plan->{options}->@*];
    return;
}

my sub put($plan, $key, $value) {
    drop($plan, $key);
    push $plan->{options}->@*, [$key, $value];
    return;
}

# Gives each volume of a plan its row and its storage, and dies if one is missing.
my sub find_volumes($self, $plan) {
    for my $volume ($plan->{volumes}->@*) {
        my ($key, $volid) = ($volume->{key}, "$volume->{storeid}:$volume->{volname}");
        $volume->{storage} = storage($self, $volume->{storeid});
        $volume->{row} = $volume->{storage}{volumes}{ $volume->{volname} } and next;
        next if $volid =~ /-cloudinit\z/;    # Proxmox VE creates it at the start
        die "its volume $volid is missing: restore or undelete that, or add --without $key\n"
            if $key !~ /\Aunused/;
        drop($plan, $key);
        push $plan->{dropped}->@*, "$key: $volid (it is missing)";
    }
    return;
}

# The other site can send a volume with any VMID. Its definition must not get the volumes that a
# guest of this site has under that VMID (P4).
my sub check_one_set($self, $plan, $definition) {
    my $holder = storage($self, $self->{storeid})->{volumes}{ $definition->{volume} };
    my $set = $holder->{settings}{mirror} // return;
    for my $volume (grep { $_->{row} && $_->{storeid} eq $self->{storeid} } $plan->{volumes}->@*) {
        die "its definition came with mirror set $set, but its volume $volume->{volname} is not in "
            . "that set: add --without $volume->{key}, or --trust if it is this guest's\n"
            if ($volume->{row}{settings}{mirror} // '') ne $set;
    }
    return;
}

# Returns the result of filter_definition with what adopt and drill share.
my sub plan($self, $vmid, $options) {
    my $guest = $self->{guests}{$vmid} or die "storage '$self->{storeid}' has no volume of it\n";
    my $definition = $guest->{definition} or die $guest->{error};
    my %storages = ($definition->{storage} => $self->{storeid}, $options->{storages}->%*);
    my $plan = filter_definition($definition, { %$options, vmid => $vmid, storages => \%storages });
    $plan->@{qw(type firewall)} = $definition->@{qw(type firewall)};
    find_volumes($self, $plan);
    check_one_set($self, $plan, $definition) if !$options->{trust};

    my $notes = $plan->{notes};
    push @$notes, uniq(map { key_note($_->{storage}, $_->{row} // ()) } $plan->{volumes}->@*);
    my @nets = map { $_->[1] } grep { $_->[0] =~ /\Anet\d+\z/ } $plan->{options}->@*;
    push @$notes, map { "this host has no bridge $_" } grep { !-e "$INTERFACES/$_" }
        uniq(map { printable($_) } map { /(?<![^,])bridge=([^,]+)/ } @nets);
    put($plan, onboot => 0);

    # A new generation tells the guest that it has gone back in time, as after qmrestore.
    my $generation = option($plan, 'vmgenid');
    $generation->[1] = contents('/proc/sys/kernel/random/uuid') =~ s/\n//r
        if $generation && $generation->[1] ne '0';
    return $plan;
}

my sub check_unused($vmid, $plan) {
    die "invalid VMID $vmid\n" if $vmid !~ /\A[1-9]\d{2,8}\z/a;
    my $file = config_file($vmid);
    die "VMID $vmid exists already: $file\n" if $file;
    my $rules = pve_path("firewall/$vmid.fw");
    die "$rules exists already, with other rules: move it away\n"
        if (contents($rules) // $plan->{firewall}) ne $plan->{firewall};
    return;
}

# The description keeps what was dropped, since the plugin soon replaces the stored definition.
my sub config_text($plan) {
    my @record = map { '#- `' . s/%/%25/gr =~ s/:/%3A/gr . '`' } $plan->{dropped}->@*;
    unshift @record, '#', '#Left out by sheep-pve%3A' if @record;
    return join('', map { "$_\n" } $plan->{comments}->@*, @record,
        map { "$_->[0]: $_->[1]" } $plan->{options}->@*);
}

# The rules come first, so that the guest is never without them. The lock keeps this host's tasks
# from taking the VMID meanwhile, and the cluster's file system does so for the other hosts.
my sub create_guest($vmid, $plan) {
    my $class = $plan->{type} eq 'qemu' ? 'PVE::QemuConfig' : 'PVE::LXC::Config';
    require($class =~ s{::}{/}gr . '.pm');
    $class->lock_config($vmid, sub(@) {
        check_unused($vmid, $plan);
        my $rules = pve_path("firewall/$vmid.fw");
        my $writes_rules = $plan->{firewall} ne '' && !-e $rules;
        mkdir(pve_path('firewall')) if $writes_rules;
        PVE::Tools::file_set_contents($rules, $plan->{firewall}) if $writes_rules;
        eval { PVE::Tools::file_set_contents($class->config_file($vmid), config_text($plan)); 1 }
            and return;
        my $error = $@;
        unlink($rules) if $writes_rules;
        die $error;
    });
    return;
}

my sub report($plan) { return (map { "left out $_" } $plan->{dropped}->@*), $plan->{notes}->@* }

# Creates a guest on its own volumes, and returns what a person has to know. $options has trust,
# dry_run, and the hashes storages, bridges and without.
sub adopt($self, $vmid, $options) {
    my $plan = plan($self, $vmid, $options);
    check_unused($vmid, $plan);
    for my $volume (grep { $_->{row} } $plan->{volumes}->@*) {
        my ($row, $name) = $volume->@{qw(row volname)};
        my $set = $row->{settings}{mirror};
        die "its volume $name is read-only: first promote mirror set $set with "
            . "`sheep mirror promote`\n" if $row->{standby};
        die "the other site has taken mirror set $set over\n" if $row->{superseded};
        my $writer = $volume->{storage}{writers}{ $row->{name} };
        die "its volume $name is locked by " . printable($writer) . "\n" if $writer;
    }
    create_guest($vmid, $plan) if !$options->{dry_run};
    return report($plan);
}

# A bridge can learn an address from a port whose link is down, and SDN releases a guest's IP
# address by it. So a drill has its own.
my sub isolate($net) {
    my $mac = join(':', '02', map { sprintf('%02X', rand(256)) } 1 .. 5);
    my @properties = grep { !/\Alink_down=/ } split(/,/, $net);
    s/=(?:[0-9a-f]{2}:){5}[0-9a-f]{2}\z/=$mac/i for @properties;
    return join(',', @properties, 'link_down=1');
}

# Changes a plan into one for the guest $new, and gives each volume the name of its clone.
my sub disguise($plan, $new) {
    my %taken;
    for my $volume ($plan->{volumes}->@*) {
        my $option = option($plan, $volume->{key}) or next;
        $volume->{clone} = $volume->{volname} =~ s/\A\w+-\d+-/vm-$new-/r;
        die "volume $volume->{storeid}:$volume->{clone} exists already\n"
            if $volume->{storage}{volumes}{ $volume->{clone} };
        die "two of its disks would be $volume->{clone}: add --without $volume->{key}\n"
            if $taken{"$volume->{storeid}:$volume->{clone}"}++;
        $option->[1] =~ s/\A[^,]+/$volume->{storeid}:$volume->{clone}/;
    }
    $_->[1] = isolate($_->[1]) for grep { $_->[0] =~ /\Anet\d+\z/ } $plan->{options}->@*;
    drop($plan, $_) for qw(protection template);
    my @tags = map { split(/[;, ]+/, $_->[1]) } option($plan, 'tags') // ();
    put($plan, tags => join(';', uniq(@tags, qw(drill no-mirror))));
    return;
}

# Clones volumes of one storage from snapshots of one moment, which it deletes again.
my sub clone_together($tag, @volumes) {
    my $scfg = $volumes[0]{storage}{scfg};
    my $discard =
        sub($row) { sheep($scfg, 'vdi delete', '-f', '--purge', '-s', $tag, $row->{name}) };
    my @rows = map { $_->{row} } @volumes;
    for my $row (@rows) {    # a killed drill may have left its snapshot
        $discard->($row) if any { $_->{tag} eq $tag } $row->{snapshots}->@*;
    }
    sheep($scfg, 'vdi snapshot', '-s', $tag, map { $_->{name} } @rows);
    my $error = eval {
        sheep($scfg, 'vdi clone', '-s', $tag, $_->{row}{name}, prefix($scfg) . $_->{clone})
            for @volumes;
        '';
    } // $@;
    eval { $discard->($_); 1 } or warn $@ for @rows;
    die $error if $error;
    return;
}

# Creates the guest $new on clones of a guest's volumes, and returns what a person has to know. The
# configuration comes first, so that destroying that guest removes the clones whatever fails.
sub drill($self, $vmid, $new, $options) {
    my $plan = plan($self, $vmid, $options);
    check_unused($new, $plan);
    die "VMID $new belongs to a guest of this storage\n" if $self->{guests}{$new};
    disguise($plan, $new);
    return report($plan) if $options->{dry_run};
    create_guest($new, $plan);
    my %by_storage;
    push $by_storage{ $_->{storeid} }->@*, $_ for grep { $_->{row} } $plan->{volumes}->@*;

    # No snapshot of Proxmox VE has a dot in its name.
    eval { clone_together("drill.$new", @$_) for values %by_storage; 1 }
        or die $@ . 'Remove the incomplete guest with `' . $self->tool($vmid) . " destroy $new`.\n";
    return report($plan);
}

# Returns the program of Proxmox VE that manages a guest.
sub tool($self, $vmid) { return $self->{guests}{$vmid}{definition}{type} eq 'qemu' ? 'qm' : 'pct' }

1;
