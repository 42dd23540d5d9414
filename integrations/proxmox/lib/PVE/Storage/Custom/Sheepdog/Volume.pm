package PVE::Storage::Custom::Sheepdog::Volume;

# The names of volumes, and their rows in `sheep vdi list`.

use v5.36;

use Exporter qw(import);
use Time::Local qw(timegm_modern);

use PVE::Storage::Custom::Sheepdog::Cluster qw(ask);

our @EXPORT_OK = qw($SCRATCH $VOLNAME created prefix volumes);

our $VOLNAME = qr/(vm|base)-(\d+)-[\w.-]+/a;

# Volumes that Proxmox VE makes for one backup or one hibernation, and frees by itself.
our $SCRATCH = qr/\Avm-\d+-(?:fleece-\d+|state-suspend-\d{4}-\d\d-\d\d)\z/a;

sub prefix($scfg) { return $scfg->{'sheepdog-prefix'} // '' }

sub created($row) {
    my ($year, $month, @rest) = $row->{created} =~ /\A(\d+)-(\d+)-(\d+)T(\d+):(\d+):(\d+)/;
    my $east = $row->{created} =~ /([+-])(\d\d):(\d\d)\z/ ? "${1}60" * ($2 * 60 + $3) : 0;
    return timegm_modern(reverse(@rest), $month - 1, $year) - $east;
}

# Returns the rows of a storage's volumes, ordered by name. Each also has its volname, its vmid and
# the rows of its snapshots, oldest first.
sub volumes($scfg) {
    my ($prefix, %snapshots, @volumes) = prefix($scfg);
    for my $row (ask($scfg, 'vdi list')->@*) {
        my ($volname, undef, $vmid) = $row->{name} =~ /\A\Q$prefix\E($VOLNAME)\z/ or next;
        my $snapshots = $snapshots{$volname} //= [];
        if ($row->{kind} eq 's') {
            push @$snapshots, $row;
        } else {
            push @volumes, { %$row, volname => $volname, vmid => $vmid, snapshots => $snapshots };
        }
    }
    return @volumes;
}

1;
