package Tpm;

# A real swtpm on a state volume, started as qemu-server starts it.

use v5.36;

use IO::Socket::UNIX;

use PVE::Storage::Custom::Sheepdog::Cluster qw(run wait_until);

sub set_up($device) {
    return run(qw(swtpm_setup --tpm2 --not-overwrite --tpmstate), "file://$device");
}

my sub swtpm($device, @options) {
    return run(qw(swtpm socket --tpm2 --daemon --terminate --tpmstate),
        "backend-uri=file://$device,mode=0600", @options);
}

# Starts an swtpm that ends with its QEMU, and returns the options for that QEMU.
sub for_qemu($device, $socket) {
    swtpm($device, '--ctrl', "type=unixio,path=$socket");
    return ('-chardev', "socket,id=tpm,path=$socket",
        '-tpmdev', 'emulator,id=tpm,chardev=tpm', '-device', 'tpm-tis,tpmdev=tpm');
}

# Powers the TPM on and off, and returns how often that was done. The count is part of its state.
sub power_cycle($device, $socket) {
    swtpm($device, '--server', "type=unixio,path=$socket", '--pid', "file=$socket.pid",
        '--flags', 'not-need-init,startup-clear');
    my $tpm = IO::Socket::UNIX->new($socket) or die "connect to $socket: $!\n";
    syswrite($tpm, pack('nNN', 0x8001, 10, 0x181));    # TPM2_ReadClock
    sysread($tpm, my $answer, 64);
    close($tpm);
    wait_until(60, sub { !-e "$socket.pid" }) or die "swtpm does not end\n";
    my ($error, $resets) = unpack('x6 N x16 N', $answer);
    die "TPM error $error\n" if $error;
    return $resets;
}

1;
