"""Records the packets of a story's own switch, and searches the record.

capture.py record FILE      in the switch's network namespace, until SIGTERM
capture.py pieces FILE TEXT succeeds if FILE has any 16 consecutive bytes of TEXT, repeated
"""
import signal
import socket
import sys

ETH_P_ALL, SO_RCVBUFFORCE = 3, 33


def record(name):
    packets = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL))
    packets.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 256 << 20)
    signal.signal(signal.SIGTERM, lambda *_: packets.setblocking(False))  # read the rest, then end
    with open(name, "wb") as out:
        while True:
            try:
                data, (_, _, kind, _, _) = packets.recvfrom(1 << 17)
            except BlockingIOError:
                return True
            if kind != socket.PACKET_OUTGOING:  # each packet comes in, and goes out again
                out.write(data)


def pieces(name, text):
    with open(name, "rb") as f:
        seen = f.read()
    twice = 2 * text.encode()
    return any(twice[i : i + 16] in seen for i in range(len(text)))


sys.exit(not {"record": record, "pieces": pieces}[sys.argv[1]](*sys.argv[2:]))
