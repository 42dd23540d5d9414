"""one-writer.py SERVER EXPORT CASE: one cell of the table in nbd/one-writer.

SERVER is the path of a socket, or an address.
"""
import os, socket, subprocess, sys, tempfile, threading, time
import nbd
sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))
from machine import Machine

server, export, case = sys.argv[1:]
uri = f'nbd+unix:///{export}?socket={server}' if '/' in server else f'nbd://{server}/{export}'
os.chdir(tempfile.mkdtemp(dir='.'))
TCP_REPAIR = 19  # tcp(7); such a socket is closed without a FIN or a reset


def connect():
    h = nbd.NBD()
    h.connect_uri(uri)
    return h


def holds(fill):
    h = connect()
    found = h.pread(1, 0)[0]
    h.shutdown()
    assert found == fill, f'the VDI holds {found}, and not {fill}'


def guest(name, *more):
    return Machine(name, server, export, '-S', *more)


def write(machine, fill):
    machine.disk(f'write -f -P {fill} 0 4k')


def run(*command):
    subprocess.run(command, check=True)


def tools_beside_a_guest():
    running = guest('running')
    write(running, 1)
    run('qemu-img', 'info', uri)
    run('nbdcopy', '--connections=4', '--threads=4', uri, 'copy')
    assert open('copy', 'rb').read(1) == b'\1'
    write(running, 2)
    holds(2)
    running.quit()


def nbdcopy_in():
    h = connect()
    with open('image', 'wb') as image:
        image.truncate(h.get_size())
        for offset in range(0, h.get_size(), 64 << 20):  # each thread takes 128 MiB
            image.seek(offset)
            image.write(os.urandom(4096))
    h.shutdown()
    run('nbdcopy', '--connections=4', '--threads=4', '--flush', 'image', uri)
    run('qemu-img', 'compare', '-f', 'raw', '-F', 'raw', 'image', uri)


def several_connections():
    connections = [connect() for _ in range(4)]
    for fill, h in enumerate(connections):
        assert h.can_multi_conn()
        h.pwrite(bytes([fill]) * 4096, 0)
        holds(fill)


def no_multi_conn():
    h = nbd.NBD()
    h.set_opt_mode(True)
    h.connect_uri(uri)
    for option in h.opt_info, h.opt_go:
        option()
        assert not h.can_multi_conn()


def lingering_reconnect():
    old = connect()
    old.pwrite(b'\3' * 4096, 0)
    if '/' not in server:
        with socket.socket(fileno=os.dup(old.aio_get_fd())) as s:
            time.sleep(0.5)  # the server's answer must be acknowledged, or it would be sent again
            s.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)
        del old
    connect().pwrite(b'\4' * 4096, 0)
    holds(4)


def migration():
    source = guest('source')
    write(source, 5)
    target = guest('target', '-incoming', 'unix:way')
    target.disk('read 0 4k')
    write(source, 6)
    source.migrate('way')
    later = threading.Timer(1, source.quit)
    later.start()
    write(target, 7)
    later.join()
    holds(7)
    target.quit()


def two_readers():
    first, second = guest('first'), guest('second')
    first.quit()
    write(second, 8)
    holds(8)
    second.quit()


def two_programs():
    first = connect()
    first.pwrite(b'\x09' * 4096, 0)
    second = subprocess.run(['qemu-io', '-f', 'raw', '-c', 'write -f -P 10 0 4k', uri], capture_output=True, text=True)
    assert 'No space' in second.stdout + second.stderr, second
    holds(9)
    first.pwrite(b'\x0b' * 4096, 0)
    holds(11)


def second_start():
    first = guest('first')
    write(first, 12)
    second = guest('second')
    second.disk('read 0 4k')
    write(first, 13)
    first.quit()
    write(second, 14)
    holds(13)
    third = guest('third')
    write(third, 15)
    holds(15)
    second.quit()
    third.quit()


globals()[case]()
