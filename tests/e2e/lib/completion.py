"""Completion of the built programs, for s47-completion.

completion.py walk        completes every position of every command
completion.py bash|zsh|fish   types lines into that shell, with the tab key
"""
import os
import pty
import re
import select
import subprocess
import sys
import time


def output(*line):
    return subprocess.run(line, check=True, text=True, timeout=60, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE).stdout


def complete(program, *words):
    kind, *lines = output(program, "--complete", *words).splitlines()
    assert kind in ("words", "files", "dirs"), (words, kind)
    return [line.split("\t")[0] for line in lines]


def walk(*command):
    """Returns how many commands it found."""
    text = output(*command, "--help")
    assert "--help" in complete(*command, "--"), command
    if "\nCOMMANDS:" in text:
        return sum(walk(*command, word) for word in complete(*command, ""))
    for count in range(4):
        complete(*command, *["db"] * count, "")
    for flag in re.findall(r"(?m)^   (--[-\w]+)", text):
        complete(*command, "db", flag, "")
    complete(*command, "--", "")
    return 1


# What is typed before the tab key, and the last word afterwards.
TYPED = {
    "sheep clu": "cluster",
    "sheep daemon --gos": "--gossip-port",
    "sheep daemon --log-level=de": "--log-level=debug",
    "sheep vdi rm d": "db",
    "sheep vdi resize 日": "日本語",
    "sheep vdi list co": "cost$5&up",
    "sheep vdi rollback db -s m": "monday",
    "sheep vdi export db:m": "db:monday",
    "sheep vdi set db io": "iops=",
    "sheep vdi import ima": "image.raw",
    "sheep cluster set reb": "rebuild-after",
    "sheep node drain ": "alpha",
    "sheep-nbd -r db:": "db:monday",
}
SHELLS = {
    "bash": (["--norc"], 'eval "$(sheep completion bash)"'),
    "zsh": (["-f"], "bindkey -e; sheep completion zsh >_sheep; fpath+=($PWD); autoload compinit; compinit -uD"),
    "fish": (["--no-config"], "fish_default_key_bindings; sheep completion fish | source"),
}


def type_into(shell):
    options, setup = SHELLS[shell]
    pid, terminal = pty.fork()
    if pid == 0:
        os.execvpe(shell, [shell, *options], {**os.environ, "TERM": "xterm", "LC_ALL": "C.UTF-8"})

    def enter(keys):
        """Types a line that prints words in brackets, and returns the last of them."""
        os.write(terminal, keys.encode() + b"\n")
        seen, deadline = b"", time.time() + 60
        while not (m := re.search(rb"<([^<>]*)><end>", seen)):
            assert time.time() < deadline, (keys, seen)
            if select.select([terminal], [], [], 1)[0]:
                seen += os.read(terminal, 4096)
        return m[1].decode()

    try:
        enter(setup + "; printf '<%s>' ready end")
        for line, want in TYPED.items():
            got = enter(line + "\t end\x01printf '<%s>' ")  # Ctrl-A: the line is printed, not run
            assert got == want, (line, got, want)
    finally:
        os.kill(pid, 9)
        os.waitpid(pid, 0)


if sys.argv[1] == "walk":
    assert walk("sheep") + walk("sheep-nbd") > 50
else:
    type_into(sys.argv[1])
