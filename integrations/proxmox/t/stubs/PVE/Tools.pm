package PVE::Tools;

# A stand-in for Proxmox VE's module. As there, run_command refuses options that it does not know,
# and closes a descriptor that is passed as input.

use v5.36;

use IPC::Open3 qw(open3);
use Symbol qw(gensym);

sub run_command($command, %options) {
    /\A(timeout|input|output|outfunc|errfunc)\z/ or die "unknown option $_\n" for keys %options;
    my $input = $options{input} // '';
    my ($in, $out, $errors) = ($input =~ /\A<&/ ? $input : gensym, $options{output} // gensym, gensym);
    my $pid = open3($in, $out, $errors, @$command);
    print {$in} $input and close($in) if ref($in);
    local $SIG{ALRM} = sub { kill('KILL', $pid) };
    alarm($options{timeout});
    $options{outfunc}->(s/\n//r) for ref($out) ? <$out> : ();
    $options{errfunc}->(s/\n//r) for <$errors>;
    waitpid($pid, 0);
    alarm(0);
    die "@$command ended with status $?\n" if $?;
    return 0;
}

sub file_set_contents($path, $text, $mode = 0644) {
    open(my $file, '>', "$path.tmp") or die "unable to open file '$path.tmp' - $!\n";
    chmod($mode, $file) && print({$file} $text) && close($file) && rename("$path.tmp", $path)
        or die "unable to write '$path' - $!\n";
    return;
}

1;
