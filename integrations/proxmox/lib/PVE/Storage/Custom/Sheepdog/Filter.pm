package PVE::Storage::Custom::Sheepdog::Filter;

# Turns a definition into a configuration for this site. Whoever can write a volume can write its
# definition, and must not become root here by that (P4). So the tables list what may stay, and an
# option that Proxmox VE adds later is dropped until it is listed.

use v5.36;

use Exporter qw(import);
use List::Util qw(all any);

use PVE::Storage::Custom::Sheepdog::Volume qw($VOLNAME);

our @EXPORT_OK = qw(filter_definition printable);

my sub any_of($words) {
    my $choices = join('|', split(' ', $words));
    return qr/\A(?:$choices)\z/a;
}

# Options whose valid values give no access to the host.
my %HARMLESS = (
    qemu => any_of(q{
        acpi agent allow-ksm arch audio0 autostart balloon bios boot bootdisk citype
        ciupgrade ciuser cores cpu cpulimit cpuunits freeze hotplug ipconfig\d+ keyboard kvm
        localtime machine memory meta migrate_downtime migrate_speed name nameserver net\d+ numa\d*
        onboot ostype protection reboot scsihw searchdomain shares smbios1 smp sockets
        spice_enhancements sshkeys startdate startup tablet tags tdf template vcpus vga vmgenid
        watchdog
    }),
    lxc => any_of(q{
        arch cmode console cores cpulimit cpuunits debug entrypoint hostname
        lxc\.environment\.runtime memory nameserver net\d+ onboot ostype protection searchdomain
        startup swap tags template timezone tty unprivileged
    }),
);

# Options that are harmless if each of their properties matches.
my @HARMLESS_PROPERTIES = (
    [qr/\Aserial\d+\z/, any_of('socket')],
    [qr/\Ausb\d+\z/, any_of('(?:host=)?spice usb3=\w+')],
    [qr/\Arng0\z/, any_of('(?:source=)?/dev/u?random max_bytes=\d+ period=\d+')],
    [qr/\Afeatures\z/, any_of('nesting=[01] \w+=0')],
);

my %DISK = (
    qemu => any_of('(?:ide|sata|scsi|virtio|efidisk|tpmstate|unused)\d+'),
    lxc => any_of('rootfs (?:mp|unused)\d+'),
);

# Options that are never in a definition. They would name volumes or state that nothing checks.
my $NEVER = any_of('cdrom delete description lock parent running.* snapstate snaptime vmstate');

# A value has no control characters but tabs, and no blanks at its ends.
my $VALUE = qr/[^\0- \x7f](?:[^\0-\x08\n-\x1f\x7f]*[^\0- \x7f])?/;

my %OMITTED = (
    cipassword => 'the cloud-init password is not copied',
    firewall => 'the firewall rules were too long to be copied',
    ha => 'it was a resource of the HA manager, and is none here',
);

# Returns a foreign text without the bytes that a terminal would obey.
sub printable($text) { return $text =~ s/([^ -~])/sprintf('\\x%02x', ord($1))/ger }

# Dies unless the parser and the schema of Proxmox VE accept an option. The parser alone checks
# neither patterns nor lists of allowed values.
my sub check_option($type, $key, $value) {
    my $schema;
    if ($type eq 'qemu') {
        require PVE::QemuServer;
        PVE::QemuServer::parse_vm_config('/qemu-server/100.conf', "$key: $value\n", 1);
        $schema = PVE::QemuServer::json_config_properties({})->{$key};
    } else {
        require PVE::LXC::Config;
        PVE::LXC::Config::parse_pct_config('/lxc/100.conf', "$key: $value\n", 1);
        $schema = PVE::LXC::Config->json_config_properties({})->{$key};
    }
    PVE::JSONSchema::validate($value, $schema) if $schema;
    return;
}

my sub is_harmless($type, $key, $value) {
    return $key =~ $HARMLESS{$type} || any {
        my ($keys, $properties) = @$_;
        $key =~ $keys && all { /$properties/ } split(/,/, $value, -1);
    } @HARMLESS_PROPERTIES;
}

# Returns the value of a disk's option at this site, and why the disk is left out, if it is. A CD
# drive stays then, but empty. $result gets the volume.
my sub filter_disk($key, $value, $how, $result) {
    my (@sources, @properties);
    for my $part (split(/,/, $value)) {
        push @{ $part =~ /\A(?:(?:file|volume)=|[^=]*\z)/ ? \@sources : \@properties }, $part;
    }
    die "its definition has an invalid $key\n" if @sources != 1;
    my $source = $sources[0] =~ s/\A(?:file|volume)=//r;
    my $empty = (any { $_ eq 'media=cdrom' } @properties) ? 'none,media=cdrom' : undef;
    return $value if $source eq 'none';
    return $how->{trust} ? $value : ($empty, 'only root may set it')
        if $source eq 'cdrom' || $source =~ m{\A/};

    my ($from, $volname) = $source =~ /\A([\w.-]+):(.*)\z/a;
    my $storeid = $how->{storages}{ $from // '' } // return ($empty, 'it is on another storage');
    my (undef, $owner) = $volname =~ /\A$VOLNAME\z/;
    return ($empty, "it is not this guest's volume") if ($owner // '') ne $how->{vmid};

    # QEMU would follow the header of an image to any file of the host.
    die "its definition gives $key a format other than raw\n"
        if any { /\Aformat=(?!raw\z)/ } @properties;
    push $result->{volumes}->@*, { key => $key, storeid => $storeid, volname => $volname };
    return join(',', "$storeid:$volname", @properties);
}

# Returns the value of an option at this site, and why it is left out, if it is.
my sub filter_option($type, $key, $value, $how, $result) {
    return (undef, 'as you asked') if $how->{without}{$key};
    return (undef, 'it is no part of a definition') if $key =~ $NEVER;
    if (!eval { check_option($type, $key, $value); 1 }) {
        die "Proxmox VE does not accept its $key: leave that out with --without $key\n"
            if $key =~ $DISK{$type};
        return (undef, 'Proxmox VE does not accept it');
    }
    return filter_disk($key, $value, $how, $result) if $key =~ $DISK{$type};
    return (undef, 'only root may set it') if !$how->{trust} && !is_harmless($type, $key, $value);
    $value =~ s/(?<![^,])bridge=\K([^,]+)/$how->{bridges}{$1} \/\/ $1/e if $key =~ /\Anet\d+\z/;
    return $value;
}

# Returns the parts of a guest at this site, or dies with the reason why there can be none:
#
#   options   pairs of key and value
#   comments  the lines of the description
#   volumes   key, storeid and volname of each
#   dropped   the lines that were left out, each with its reason
#   notes     what else a person has to know
#
# $how has vmid, trust, and the hashes storages (old name => new), bridges and without.
sub filter_definition($definition, $how) {
    my $type = $definition->{type};
    my $result = { map { $_ => [] } qw(options comments volumes dropped notes) };
    my %seen;
    for my $line (split(/\n/, $definition->{config})) {
        if ($line =~ /\A#[^\0-\x1f\x7f]*\z/) {
            push $result->{comments}->@*, $line;
            next;
        }
        my ($key, $given) = $line =~ /\A([a-z][a-z0-9_.-]*)(?::| *=) *($VALUE) *\z/;
        die "its definition has $key twice\n" if $key && $key !~ /\Alxc\./ && $seen{$key}++;
        my ($value, $reason) = $key ? filter_option($type, $key, $given, $how, $result)
            : (undef, 'it is not an option');
        push $result->{options}->@*, [$key, $value] if defined($value);
        push $result->{dropped}->@*, printable($line) . " ($reason)" if $reason;
    }

    # Its files have owners that an unprivileged container cannot use, so it cannot be made one.
    die "it is a privileged container, which has root's rights on the host: that needs --trust\n"
        if $type eq 'lxc' && !$how->{trust}
        && !any { "@$_" eq 'unprivileged 1' } $result->{options}->@*;
    die "its firewall rules are not text\n" if $definition->{firewall} =~ /[\0-\x08\x0e-\x1f\x7f]/;
    push $result->{notes}->@*, map { $OMITTED{$_} // () } $definition->{omitted}->@*;
    push $result->{notes}->@*, "its firewall rules use groups, aliases or sets of the old site"
        if $definition->{firewall} =~ m{^\|?GROUP |\b(?:dc|sdn)/}mi;
    return $result;
}

1;
