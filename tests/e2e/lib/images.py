"""Makes the disk images that qemu-img cannot, for the test vdi/image-table.

Usage: images.py FUNCTION ARGUMENT...
"""

import os
import struct
import sys
import uuid
from pathlib import Path

SECTOR = 512


def patch(file: str, at: int, data: bytes) -> None:
    with open(file, "r+b") as f:
        f.seek(at)
        f.write(data)


def disk(file: str, table: str) -> None:
    """3 MiB of random bytes, with an MBR or a GPT header that covers all of them."""
    sectors = 6144
    Path(file).write_bytes(bytes(2 * SECTOR) + os.urandom((sectors - 2) * SECTOR))
    kind, length = (0xEE, 0xFFFFFFFF) if table == "gpt" else (0x83, sectors - 1)
    patch(file, 446, struct.pack("<4xB3xII", kind, 1, length))
    patch(file, 510, b"\x55\xaa")
    if table == "gpt":
        patch(file, SECTOR, struct.pack("<8s16xQQ", b"EFI PART", 1, sectors - 1))


def large_gpt(file: str) -> None:
    """3 MiB with the GPT header of a disk that has sectors of 4 KiB, and a size of 4 MiB."""
    disk(file, "gpt")
    patch(file, SECTOR, bytes(SECTOR))
    patch(file, 4096, struct.pack("<8s16xQQ", b"EFI PART", 1, 1023))


def corrupt(file: str) -> None:
    """Marks a qcow2 as QEMU does when it finds its tables damaged."""
    patch(file, 79, b"\x02")


def vhdx_item(file: str, guid: str) -> int:
    data = Path(file).read_bytes()
    table = data.index(b"metadata")
    entry = data.index(uuid.UUID(guid).bytes_le, table)
    return table + int.from_bytes(data[entry + 16 : entry + 20], "little")


def checkpoint(file: str) -> None:
    """Marks a vhdx as having a parent."""
    patch(file, vhdx_item(file, "caa16737-fa36-4d43-b3b6-33f0aa44e76b") + 4, struct.pack("<I", 2))


def large_sectors(file: str) -> None:
    patch(file, vhdx_item(file, "8141bf1d-a96f-4709-ba47-f233a8faab5f"), struct.pack("<I", 4096))


def differencing_vdi(file: str) -> None:
    patch(file, 0x4C, struct.pack("<I", 4))
    patch(file, 0x1A8, b"\x11" * 32)


def differencing_vhd(file: str) -> None:
    for footer in 0, os.path.getsize(file) - SECTOR:
        patch(file, footer + 60, struct.pack(">I", 4))


def virtualbox(file: str, parent: str) -> None:
    """Adds the line in which VirtualBox names the parent of a vmdk."""
    text = Path(file).read_bytes()[SECTOR : 21 * SECTOR].rstrip(b"\0")
    patch(file, SECTOR + len(text), f'ddb.uuid.parent="{parent}"\n'.encode())


def descriptor(file: str, kind: str, extent: str, sectors: int) -> None:
    Path(file).write_text(
        f'# Disk DescriptorFile\nversion=1\nCID=1234\nparentCID=ffffffff\ncreateType="{kind}"\n'
        f'RW {sectors} {kind.upper()} "{extent}"\n#DDB\nddb.adapterType = "lsilogic"\n'
    )


def vmfs_sparse(raw: str, file: str, extent: str) -> None:
    """A delta of VMFS 5 that holds the whole disk, in grains of one sector."""
    data = Path(raw).read_bytes()
    sectors, per_table, directory, first_table = len(data) // SECTOR, 4096, 4, 5
    tables = -(-sectors // per_table)
    first_grain = first_table + 32 * tables
    Path(extent).write_bytes(bytes(first_grain * SECTOR) + data)
    patch(extent, 0, struct.pack("<4s6I", b"COWD", 1, 3, sectors, 1, directory, tables))
    patch(extent, directory * SECTOR, struct.pack(f"<{tables}I", *range(first_table, first_grain, 32)))
    patch(extent, first_table * SECTOR, struct.pack(f"<{sectors}I", *range(first_grain, first_grain + sectors)))
    descriptor(file, "vmfsSparse", extent, sectors)


def se_sparse(raw: str, file: str, extent: str) -> None:
    """A delta of VMFS 6 that holds the whole disk, of at most 16 MiB, in grains of 4 KiB."""
    data = Path(raw).read_bytes()
    sectors, volatile, directory, table, first_grain = len(data) // SECTOR, 1, 2, 3, 67
    Path(extent).write_bytes(bytes(first_grain * SECTOR) + data)
    patch(extent, 0, struct.pack("<5Q40x2Q", 0xCAFEBABE, 0x200000001, sectors, 8, 64, volatile, 1))
    patch(extent, 128, struct.pack("<4Q32x2Q", directory, 1, table, 64, first_grain, sectors))
    patch(extent, volatile * SECTOR, struct.pack("<Q", 0xCAFECAFE))
    patch(extent, directory * SECTOR, struct.pack("<Q", 1 << 60))
    patch(extent, table * SECTOR, b"".join(struct.pack("<Q", 3 << 60 | n << 48) for n in range(sectors // 8)))
    descriptor(file, "seSparse", extent, sectors)


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
