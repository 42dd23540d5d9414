package PVE::Storage::Custom::Sheepdog::Stream;

# The format raw+size, in which Proxmox VE moves a volume between storages: the size in 8 bytes,
# little-endian, and then the data. @vdi is the options and the name that select a VDI for sheep.

use v5.36;

use Exporter qw(import);

use PVE::Storage::Custom::Sheepdog::Cluster qw(sheep);

our @EXPORT_OK = qw(check_stream receive_data receive_size send_stream);

sub check_stream($format, $base, $with_snapshots) {
    die "unsupported stream format '$format': use raw+size\n" if $format ne 'raw+size';
    die "a raw+size stream holds neither snapshots nor increments\n"
        if $with_snapshots || defined($base);
    return;
}

sub send_stream($scfg, $fh, $size, @vdi) {
    syswrite($fh, pack('Q<', $size)) or die "write the stream: $!\n";
    sheep($scfg, 'vdi read', @vdi, 0, $size, { output => '>&' . fileno($fh), timeout => 0 });
    return;
}

# Unbuffered, because another program reads the rest.
sub receive_size($fh) {
    my $header = '';
    while (length($header) < 8) {
        sysread($fh, $header, 8 - length($header), length($header))
            or die "the stream ended before its size\n";
    }
    return unpack('Q<', $header);
}

sub receive_data($scfg, $fh, $size, @vdi) {
    my $options = { input => '<&' . fileno($fh), timeout => 0 };

    # The stream is raw, even if its guest has made it look like the file of an image.
    return if eval { sheep($scfg, 'vdi write', '-f', @vdi, 0, $size, $options); 1 };

    # A directory storage announces the size of a file in whole sectors, but sends only its bytes.
    die $@ if $@ !~ /stdin ended after (\d+) of/ || $size - $1 >= 512;
    return;
}

1;
