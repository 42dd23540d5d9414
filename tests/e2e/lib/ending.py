#!/usr/bin/env python3
"""ending.py WAY COMMAND...: runs a command, and ends it in that way on SIGUSR1.

The command has a terminal of its own. Its standard output is a pipe that nobody reads, like that to
a pager. With the way "reader", standard error is a pipe too. This program copies standard error to
its own, and exits with the command's status, or with 200 plus the signal that killed it.
"""
import fcntl
import os
import select
import signal
import subprocess
import sys
import termios

way, command = sys.argv[1], sys.argv[2:]
asked = []
signal.signal(signal.SIGUSR1, lambda *_: asked.append(True))
terminal, tty = os.openpty()
termios.tcsetwinsize(tty, (24, 120))
out, stdout = os.pipe()
errors, stderr = os.pipe() if way == "reader" else (terminal, tty)


def prepare():
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)
    for s in signal.SIGHUP, signal.SIGINT:  # a shell ignores some in the background
        signal.signal(s, signal.SIG_DFL)


def copy_errors():
    if select.select([errors], [], [], 0.02)[0]:
        os.write(2, os.read(errors, 1 << 16))


child = subprocess.Popen(command, stdin=tty, stdout=stdout, stderr=stderr, start_new_session=True, preexec_fn=prepare)
while not asked and child.poll() is None:
    copy_errors()
if way == "ctrl-c":
    os.write(terminal, b"\x03")
elif way == "sigterm":
    child.terminate()
elif way == "hangup":
    os.close(terminal)
else:
    os.close(out)
    os.close(errors)
while way in ("ctrl-c", "sigterm") and child.poll() is None:
    copy_errors()
status = child.wait()
sys.exit(status if status >= 0 else 200 - status)
