"""A name server for tests: nameserver.py DIR LIVE DEAD.

At the address LIVE it answers from the lines "NAME ADDRESS" of DIR/zone, unless DIR/silent exists.
At the address DEAD it never answers.
"""
import os
import socket
import struct
import sys

folder, live, dead = sys.argv[1:]
server, mute = (socket.socket(socket.AF_INET, socket.SOCK_DGRAM) for _ in range(2))
server.bind((live, 53))
mute.bind((dead, 53))
while True:
    query, client = server.recvfrom(1500)
    if os.path.exists(folder + "/silent"):
        continue
    at, labels = 12, []
    while query[at]:
        labels.append(query[at + 1 : at + 1 + query[at]].decode().lower())
        at += 1 + query[at]
    with open(folder + "/zone") as zone:
        known = [address for name, address in map(str.split, zone) if name == ".".join(labels)]
    sent = known if query[at + 1 : at + 3] == b"\0\1" else []  # only records of type A
    head = query[:2] + struct.pack(">5H", 0x8580 if known else 0x8583, 1, len(sent), 0, 0)
    records = (struct.pack(">HHHIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(a) for a in sent)
    server.sendto(head + query[12 : at + 5] + b"".join(records), client)
