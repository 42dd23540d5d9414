"""callers.py PAGE KIND CALLER ROWS: tries the listeners without credentials.

It compares the outcome with the table "Who gets in" of PAGE, for that kind of cluster and that
caller. ROWS is a regular expression that selects rows. The environment says where things are.
"""
import concurrent.futures
import http.client
import json
import os
import re
import socket
import struct
import subprocess
import sys

import nbd

page, kind, caller, selected = sys.argv[1:]
env = os.environ
NETWORK = "10.77.0.1"  # the servers' machine, as others see it
LOOPBACK = NETWORK if caller == "remote" else "127.0.0.1"
NODE = NETWORK if caller == "remote" else env["NODE"]
FILES = env["FILES"]
PATIENCE = 60


def connect(address):
    if isinstance(address, tuple):
        return socket.create_connection(address, PATIENCE)
    s = socket.socket(socket.AF_UNIX)
    s.settimeout(PATIENCE)
    s.connect(address)
    return s


def ask(address, request, size):
    with connect(address) as s:
        s.sendall(request)
        return s.recv(size, socket.MSG_WAITALL)


def web(path):
    c = http.client.HTTPConnection(NODE, 7000, timeout=PATIENCE)
    c.request("GET", path, headers={"Host": "site.example:7000"} if caller == "page" else {})
    return c.getresponse().status == 200


def data():
    read = ["sheep", "vdi", "read", "-a", NODE, "db:s", "0", "6"]
    return subprocess.run(read, capture_output=True, timeout=PATIENCE, check=False).stdout == b"SECRET"


def original(address):
    """Looks a VDI up."""
    header = struct.pack("<BBHIII32x", 2, 0x14, 1, 0, 1, 512)
    return ask(address, header + b"db".ljust(512, b"\0"), 20)[16:] == bytes(4)


GOSSIP = b"\xf4\x08sheepdog"  # memberlist's label


def gossip_stream():
    """Asks for the members. The answer is plain (6), compressed (9) or encrypted."""
    return ask((NODE, 7946), GOSSIP + b"\x06\x83\xa4Join\xc2\xa5Nodes\x00\xacUserStateLen\x00", 1) in (b"\x06", b"\x09")


def gossip_packet():
    """Pings. A refusal is silent, so only an expected answer is given much time."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as s:
        s.settimeout(PATIENCE if expected["7946: gossip by UDP"] else 0.5)
        s.connect((NODE, 7946))
        s.send(GOSSIP + b"\x00\x81\xa5SeqNo\x01")
        try:
            return bool(s.recv(1500))
        except TimeoutError:
            return False


def reads(uri):
    h = nbd.NBD()
    if uri.startswith("nbds"):
        h.set_tls_verify_peer(False)
    h.connect_uri(uri)
    return h.pread(6, 0) == b"SECRET"


def nvme():
    """Connects in the name of a granted host. It is in if the target asks for no authentication."""
    with connect((LOOPBACK, 4420)) as s:
        s.sendall(struct.pack("<BBBBI120x", 0, 0, 128, 0, 128))
        if len(s.recv(128, socket.MSG_WAITALL)) < 128:
            return False
        command = struct.pack("<BBHB19xQI3xBHHH2xI12x", 0x7F, 0x40, 1, 1, 0, 1024, 1, 0, 0, 31, 60000)
        names = b"".join(env[name].encode().ljust(256, b"\0") for name in ("SUBSYSTEM", "HOST_NQN"))
        payload = (bytes(16) + b"\xff\xff").ljust(256, b"\0") + names + bytes(256)
        s.sendall(struct.pack("<BBBBI", 4, 0, 72, 72, 72 + 1024) + command + payload)
        answer = s.recv(24, socket.MSG_WAITALL)
        if len(answer) < 24:
            return False
        result, status = struct.unpack("<8xI10xH", answer)
        return status >> 1 == 0 and result >> 16 == 0


def link():
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as s:
        s.settimeout(PATIENCE)
        s.connect("\0sheepdog/direct/" + env["NODE_UUID"])
        s.send(json.dumps({"offer": {"version": 2, "target": "db:s", "client": "probe-" + caller}}).encode())
        answer = s.recv(65536)
        return bool(answer) and "refused" not in json.loads(answer)


def opens(path):
    connect(path).close()
    return True


# Each row has one or more attempts, which must all have the table's outcome.
ROWS = {
    "7000: HTTP, metrics, status page": [lambda p=p: web(p) for p in ("/v1/vdis", "/metrics", "/")],
    "7000: data, cluster map": [data],
    "7000: raft, relays": [lambda: ask((NODE, 7000), b"SDR1\x01\x00\x00", 1) == b"n"],  # raft's own "wrong cluster"
    "7000: original protocol": [lambda: original((NODE, 7000))],
    "7946: gossip by TCP": [gossip_stream],
    "7946: gossip by UDP": [gossip_packet],
    "10809: NBD on loopback": [lambda: reads(f"nbd://{LOOPBACK}/db:s")],
    "4420: NVMe/TCP on loopback": [nvme],
    "`nbd.sock`, `sock`": [lambda: reads(f"nbd+unix:///db:s?socket={FILES}/node1/nbd.sock"), lambda: original(FILES + "/node1/sock")],
    "the node's socket for `--direct`": [link],
    "`sheep-nbd` on loopback": [lambda: reads(f"nbd://{LOOPBACK}:10810/")],
    "`sheep-nbd -b ADDRESS --tls require`": [lambda: reads(f"nbds://{NETWORK}:10811/")],
    "`sheep-nbd -k`, `--vhost-user`": [lambda: reads(f"nbd+unix:///?socket={FILES}/nbd"), lambda: opens(FILES + "/vhost")],
    "`sheep-nbd --offline` on loopback": [lambda: reads(f"nbd://{LOOPBACK}:10812/")],
    "`sheep backup serve`": [lambda: reads(f"nbd+unix:///?socket={FILES}/backup")],
}

LOCAL = ["root", "own", "other", "container"]
WORDS = {"nobody": [], "for earlier grants": [], "local": LOCAL, "all": LOCAL + ["remote", "page"]} | {w: [w] for w in LOCAL}


def table():
    """Says for each row whether the caller gets in."""
    with open(page, encoding="utf-8") as f:
        lines = re.search(r"^\| listener \|.*?\n\n", f.read(), re.M | re.S).group().strip().splitlines()
    head, _, *rows = [[cell.strip() for cell in line.strip("|").split("|")] for line in lines]
    return {row[0]: any(caller in WORDS[word] for word in row[head.index(kind)].split(", ")) for row in rows}


def outcome(attempt):
    try:
        return attempt(), ""
    except TimeoutError:
        raise
    except (OSError, nbd.Error) as err:
        return False, str(err)


expected = table()
if set(expected) != set(ROWS):
    sys.exit(f"these rows are not both in the table and in the test: {set(expected) ^ set(ROWS)}")
attempts = [(row, attempt) for row in ROWS if re.search(selected, row) for attempt in ROWS[row]]
with concurrent.futures.ThreadPoolExecutor(len(attempts)) as pool:
    outcomes = pool.map(outcome, [attempt for _, attempt in attempts])
wrong = [f"{row}: {caller} {'gets in' if got else 'is refused'} {why}" for (row, _), (got, why) in zip(attempts, outcomes) if got != expected[row]]
sys.exit("\n".join(wrong) or None)
