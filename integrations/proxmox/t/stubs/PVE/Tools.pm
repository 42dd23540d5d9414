package PVE::Tools;

# A stand-in for Proxmox VE's module.

use v5.36;

use IPC::Open3 qw(open3);
use Symbol qw(gensym);

sub run_command($command, %options) {
    my $pid = open3(my $in, my $out, my $errors = gensym, @$command);
    close($in);
    local $SIG{ALRM} = sub { kill('KILL', $pid) };
    alarm($options{timeout});
    $options{outfunc}->(s/\n//r) for <$out>;
    $options{errfunc}->(s/\n//r) for <$errors>;
    waitpid($pid, 0);
    alarm(0);
    die "@$command ended with status $?\n" if $?;
    return 0;
}

1;
