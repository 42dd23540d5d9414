package PVE::JSONSchema;

# A stand-in for Proxmox VE's module, for schemas that are lists of allowed values.

use v5.36;

sub validate($value, $schema) {
    return (grep { $_ eq $value } $schema->{enum}->@*) || die "Parameter verification failed.\n";
}

1;
