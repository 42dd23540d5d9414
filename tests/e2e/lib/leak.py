"""Opens connections to a test's node and keeps them, as a client with a connection leak does.

usage: leak.py KIND HOST PORT COUNT CERTIFICATES TOKEN_FILE EXPORT

PORT may be the path of a unix socket. It prints how many it could open when all were
tried, and then waits for a signal.
"""

import resource
import select
import signal
import socket
import ssl
import struct
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

kind, host, port, count, certificates, token_file, export = sys.argv[1:]
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE  # that would only take time
tls.load_cert_chain(f"{certificates}/client-cert.pem", f"{certificates}/client-key.pem")
token = Path(token_file).read_text().strip()


def receive(s: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size:
        if not (more := s.recv(size - len(data))):
            raise ConnectionError
        data += more
    return data


def silent(s: socket.socket) -> socket.socket:
    return s


def https(s: socket.socket) -> socket.socket:
    s = tls.wrap_socket(s)
    s.sendall(f"GET /v1/node HTTP/1.1\r\nHost: node\r\nAuthorization: Bearer {token}\r\n\r\n".encode())
    s.recv(4096)
    return s


def frames(s: socket.socket) -> socket.socket:
    s = tls.wrap_socket(s)
    s.sendall(b"SDF1")
    return s


def nbd_option(s: socket.socket, option: int, data: bytes) -> None:
    s.sendall(b"IHAVEOPT" + struct.pack(">II", option, len(data)) + data)
    while True:
        reply, size = struct.unpack(">12xII", receive(s, 20))
        receive(s, size)
        if reply == 1:  # the acknowledgement
            return
        if reply >> 31:
            raise ConnectionError


def nbd(s: socket.socket) -> socket.socket:
    receive(s, 18)
    s.sendall(struct.pack(">I", 3))
    nbd_option(s, 5, b"")  # STARTTLS
    s = tls.wrap_socket(s)
    nbd_option(s, 7, struct.pack(">I", len(export)) + export.encode() + b"\0\0")  # GO
    return s


def nvme(s: socket.socket) -> socket.socket:
    s.sendall(struct.pack("<BBBBI120x", 0, 0, 128, 0, 128))  # ICReq
    receive(s, 128)
    return s


def sheepdog(s: socket.socket) -> socket.socket:
    s.sendall(b"\2\0\0\0")  # the beginning of a request
    return s


kinds: dict[str, Callable[[socket.socket], socket.socket]] = {
    f.__name__: f for f in (silent, https, frames, nbd, nvme, sheepdog)
}


def connect(_: int) -> socket.socket | None:
    try:
        if not port.isdigit():
            s = socket.socket(socket.AF_UNIX)
            s.connect(port)
            return kinds[kind](s)
        s = socket.create_connection((host, int(port)), timeout=30)
        s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return kinds[kind](s)
    except OSError:
        return None


def still_open(sockets: list[socket.socket]) -> list[socket.socket]:
    """Drops those that the node has closed, so that this process has files for more."""
    poll = select.poll()
    for s in sockets:
        poll.register(s, select.POLLRDHUP)
    closed = {fd for fd, _ in poll.poll(0)}
    return [s for s in sockets if s.fileno() not in closed]


resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
held: list[socket.socket] = []
opened = 0
with ThreadPoolExecutor(8) as pool:
    for first in range(0, int(count), 500):
        batch = range(first, min(first + 500, int(count)))
        new = [s for s in pool.map(connect, batch) if s]
        held, opened = still_open(held + new), opened + len(new)
print(opened, flush=True)
signal.pause()
