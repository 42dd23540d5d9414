package PVE::Storage::Custom::Sheepdog::Cluster;

# Runs the command sheep for the cluster of one storage.

use v5.36;

use Digest::SHA;
use Exporter qw(import);
use JSON::PP qw(decode_json);
use PVE::Tools;

our @EXPORT_OK = qw(address ask run sheep token_digest token_file);

our $TIMEOUT = 120;    # seconds

# Returns the option that names the nodes. Without it the programs read sheep.conf.
sub address($scfg) { return map { "--address=$_" } $scfg->{'sheepdog-address'} // () }

# Returns the file with the token for a secure cluster, if the storage names one.
sub token_file($scfg) { return $scfg->{'sheepdog-token-file'} // () }

# Returns a text that changes when the token is replaced.
sub token_digest($scfg) {
    return map { Digest::SHA->new(256)->addfile($_)->hexdigest } token_file($scfg);
}

# Returns a program's output, or dies with its error message. Proxmox VE runs in taint mode, so the
# words are untainted here. No shell sees them.
sub run(@command) {
    my ($out, $errors) = ('', '');
    eval {
        PVE::Tools::run_command(
            [map { /\A(.*)\z/s } @command],
            timeout => $TIMEOUT,
            outfunc => sub($line, @) { $out .= "$line\n" },
            errfunc => sub($line, @) { $errors .= "$line\n" },
        );
        1;
    } or die $errors || $@;
    return ($out =~ /\A(.*)\z/s)[0];
}

sub sheep($scfg, $command, @words) {
    my %token = map { (SHEEP_TOKEN => '', SHEEP_TOKEN_FILE => $_) } token_file($scfg);
    local @ENV{ keys %token } = values %token;
    return run('sheep', split(' ', $command), address($scfg), @words);
}

sub ask($scfg, $command, @words) { return decode_json(sheep($scfg, $command, '--json', @words)) }

1;
