package PVE::Storage;

# A stand-in for Proxmox VE's module. It reads storage.cfg in the directory TEST_PVE.

use v5.36;

use PVE::Storage::Custom::Sheepdog::Definition qw(contents);

sub config() {
    my (%ids, $scfg);
    for (split(/\n/, contents("$ENV{TEST_PVE}/storage.cfg") // '')) {
        $scfg = $ids{$2} = { type => $1 } if /\A(\w+): (\S+)\z/;
        $scfg->{$1} = $2 if /\A\s+(\S+) (.*)\z/;
    }
    return { ids => \%ids };
}

sub storage_config($config, $storeid) {
    return $config->{ids}{$storeid} // die "storage '$storeid' does not exist\n";
}

1;
