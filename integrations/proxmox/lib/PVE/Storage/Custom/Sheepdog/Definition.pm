package PVE::Storage::Custom::Sheepdog::Definition;

# What it takes to bring a guest back, besides its volumes. It is stored as JSON in the attribute
# pve.guest of one of them, and so follows that volume into backups, mirrors and the trash.
#
#   version   1; a later one is refused
#   type      qemu or lxc
#   config    the lines of the guest's current configuration
#   firewall  the text of its firewall rules
#   storage   the name that this storage has in config
#   omitted   what the guest has and the definition lacks: cipassword, firewall, ha
#   volume    the volume that it was stored with. A renamed volume's definition does not count.
#   saved     when, in Unix seconds. Of several definitions of a guest, the newest counts.
#
# Texts are bytes: each character of their JSON strings stands for one.

use v5.36;

use Exporter qw(import);
use JSON::PP;
use List::Util qw(any uniq);

our @EXPORT_OK = qw(config_files contents decode encode has_agent has_tag load named_volumes);

our $DIR = '/etc/pve';

use constant {
    ATTRIBUTE => 'pve.guest',
    VERSION_NUMBER => 1,
    BYTES_MAX => 60_000,    # all attributes of a VDI have 64 KiB together
};

my $JSON = JSON::PP->new->ascii->canonical;

# Options that describe a snapshot or a hibernation, neither of which is copied.
my $STATE = qr/\A(?:lock|parent|snaptime|snapstate|vmstate|running[\w-]*):/;

# Returns a file's contents, or undef if it does not exist.
sub contents($path) {
    open(my $file, '<', $path) or return $!{ENOENT} ? undef : die "open $path: $!\n";
    local $/;
    return <$file> // die "read $path: $!\n";
}

# Returns the configuration files of this host's guests, by VMID.
sub config_files() {
    my %files;
    for my $dir (map { "$DIR/$_" } qw(qemu-server lxc)) {
        opendir(my $entries, $dir) or next;
        $files{$_} = "$dir/$_.conf" for map { /\A(\d+)\.conf\z/a } readdir($entries);
    }
    return \%files;
}

# Returns the definition of a guest of this host, without volume and saved, and then the guest's
# lock. Returns nothing if the guest has left meanwhile.
sub load($storeid, $vmid, $file) {
    my $text = contents($file) // return;
    my @lines = grep { /\S/ } split(/\n/, $text =~ s/^\[.*//msr);
    my ($lock) = map { /\Alock:\s*(\S+)/ } @lines;
    my @omitted;
    push @omitted, 'cipassword' if any { /\Acipassword:/ } @lines;
    push @omitted, 'ha' if (contents("$DIR/ha/resources.cfg") // '') =~ /^(?:vm|ct):\s*$vmid\s*$/m;
    my $definition = {
        version => VERSION_NUMBER,
        type => $file =~ m{/lxc/\d+\.conf\z} ? 'lxc' : 'qemu',
        config => join('', map { "$_\n" } grep { !/$STATE|\Acipassword:/ } @lines),
        firewall => contents("$DIR/firewall/$vmid.fw") // '',
        storage => $storeid,
        omitted => \@omitted,
    };
    if (length($JSON->encode($definition)) > BYTES_MAX) {
        $definition->{firewall} = '';
        push @omitted, 'firewall';
    }
    return ($definition, $lock);
}

# Returns the names of the storage's volumes that a definition names, in the order of its lines.
sub named_volumes($definition) {
    my $storeid = $definition->{storage};
    return uniq($definition->{config} =~
        /^[a-z]+\d*: *(?:.*,)?(?:file=|volume=)?\Q$storeid\E:([\w.-]+)(?:,|\s*$)/amg);
}

sub has_tag($definition, $tag) {
    my ($tags) = $definition->{config} =~ /^tags:(.*)/m;
    return any { lc($_) eq $tag } split(/[;,\s]+/, $tags // '');
}

# Reports whether Proxmox VE itself would freeze the guest through an agent.
sub has_agent($definition) {
    my ($agent) = $definition->{config} =~ /^agent:\s*(.*\S)/m or return 0;
    return $agent =~ /(?:\A|,)(?:enabled=)?(?:1|on|yes|true)(?:,|\z)/i
        && $agent !~ /freeze[\w-]*=(?:0|off|no|false)/i;
}

sub encode($definition) { return $JSON->encode($definition) }

# Returns the definition in an attribute's value, or dies. It checks the form, not the meaning.
sub decode($value) {
    my $definition = eval { $JSON->decode($value) };
    die "its definition is not a JSON object\n" if ref($definition) ne 'HASH';
    die "its definition is of another version: upgrade sheepdog-pve\n"
        if ($definition->{version} // '') ne VERSION_NUMBER;
    my %forms = (
        type => qr/\A(?:qemu|lxc)\z/,
        config => qr/\A[\0-\xff]*\z/,
        firewall => qr/\A[\0-\xff]*\z/,
        storage => qr/\A[\w.-]+\z/a,
        volume => qr/\A[\w.-]+\z/a,
        saved => qr/\A\d+\z/a,
    );
    for my $key (sort keys %forms) {
        my $text = $definition->{$key};
        die "its definition has no valid '$key'\n"
            if !defined($text) || ref($text) || $text !~ $forms{$key};
        utf8::downgrade($definition->{$key});
    }
    my $omitted = $definition->{omitted};
    die "its definition has no valid 'omitted'\n"
        if ref($omitted) ne 'ARRAY' || any { ref($_) || !defined($_) } @$omitted;
    return $definition;
}

1;
