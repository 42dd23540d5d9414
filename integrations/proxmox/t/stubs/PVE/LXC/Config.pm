package PVE::LXC::Config;

# A stand-in for Proxmox VE's module. As there, the parser checks no list of allowed values.

use v5.36;

use PVE::JSONSchema;

sub config_file($class, $vmid) { return "$ENV{TEST_PVE}/lxc/$vmid.conf" }

sub lock_config($class, $vmid, $code) { return $code->() }

sub parse_pct_config($file, $text, $strict) {
    die "got strange filename '$file'\n" if $file !~ m{/lxc/\d+\.conf\z};
    die "unable to parse value of 'memory'\n" if $strict && $text =~ /^memory: \D/m;
    return {};
}

sub json_config_properties($class, $properties) {
    return { %$properties, ostype => { enum => [qw(debian unmanaged)] } };
}

1;
