package PVE::Storage::Custom::Sheepdog::Hibernation;

# Keeps a hibernated guest from resuming on disks that have changed. Proxmox VE allocates a volume
# for the guest's memory while that still runs, and activates it before it resumes. An attribute of
# that volume has the stamps of the guest's disks, as words of the form VOLUME=STAMP. A stamp
# changes when a guest opens the disk, or a tool writes it.

use v5.36;

use Exporter qw(import);

use PVE::Storage::Custom::Sheepdog::Cluster qw(ask sheep);
use PVE::Storage::Custom::Sheepdog::Server;
use PVE::Storage::Custom::Sheepdog::Volume qw($SCRATCH prefix volumes);

our @EXPORT_OK = qw(check_disks check_guest note_disks renew_disks);

use constant {
    ATTRIBUTE => 'pve.stamps',
    SMALL_BYTES => 4 << 20,    # cloud-init, TPM and EFI volumes, which a start or a backup rewrites
};

my $MEMORY = qr/\Avm-(\d+)-state-suspend-\d{4}-\d\d-\d\d\z/a;

my %checked;    # the VDIs with memory that this task is about to load

# A volume has no stamp until it is opened, also after a rollback.
my sub stamps($scfg, $vmid) {
    return map { ($_->{volname}, $_->{stamp} // 'none') }
        grep { $_->{volname} !~ $SCRATCH && $_->{size} > SMALL_BYTES }
        grep { $_->{vmid} eq $vmid } volumes($scfg);
}

# Refuses to hibernate a guest that has lost a disk. The stamp would be that of another writer.
sub check_guest($storeid, $scfg, $volname) {
    my ($vmid) = $volname =~ $MEMORY or return;
    my %stamps = stamps($scfg, $vmid);
    my @lost = grep { PVE::Storage::Custom::Sheepdog::Server->new($storeid, $_)->is_fenced }
        sort keys %stamps or return;
    die "guest $vmid has lost these volumes, and its memory no longer fits them: @lost. "
        . "Stop it with `qm stop $vmid`\n";
}

sub note_disks($scfg, $volname) {
    my ($vmid) = $volname =~ $MEMORY or return;
    my %stamps = stamps($scfg, $vmid) or return;
    sheep($scfg, 'vdi setattr', prefix($scfg) . $volname, ATTRIBUTE,
        { input => join(' ', map { "$_=$stamps{$_}" } sort keys %stamps) });
    return;
}

sub check_disks($scfg, $volname, $row) {
    my ($vmid) = $volname =~ $MEMORY or return;
    my %left = ($row->{attributes}{ +ATTRIBUTE } // '') =~ /([^\s=]+)=(\S+)/g or return;
    my %now = stamps($scfg, $vmid);
    my @changed = grep { $now{$_} && $now{$_} ne $left{$_} } sort keys %left;
    return if $checked{ $row->{name} } = !@changed;
    die "guest $vmid was hibernated, and these volumes may have changed since: @changed. "
        . "Its saved memory could corrupt them. Either discard that memory with "
        . "`qm set $vmid --delete vmstate`. Or roll them back to snapshots of the hibernated "
        . "guest, and run `sheep vdi setattr -d $row->{name} " . ATTRIBUTE . "` on a node\n";
}

# A QEMU that fails to resume has opened the disks, and so changed their stamps. The same task then
# deactivates the memory, which still fits unless the cause was another writer.
sub renew_disks($scfg, $volname) {
    delete $checked{ prefix($scfg) . $volname } or return;
    my %stamps = stamps($scfg, $volname =~ $MEMORY);
    my %locked = map { ($_->{name} => 1) } grep { !$_->{readOnly} } ask($scfg, 'vdi lock list')->@*;
    note_disks($scfg, $volname) if !grep { $locked{ prefix($scfg) . $_ } } keys %stamps;
    return;
}

1;
