"""Which existing VDIs may become volumes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from cinder import context, objects

from sheepdog_cinder import options

GIB = 1 << 30
UUID_LENGTH = 36

Answer = Mapping[str, Any]


def candidates(
    vdis: Sequence[Answer], exports: Sequence[Answer], pool: Answer
) -> list[dict[str, Any]]:
    """Describe VDIs as Cinder's manageable volumes, for a back end with this pool."""
    owners = _owners([vdi["name"] for vdi in vdis])
    granted = {export["vdi"] for export in exports if not export.get("snapshot")}
    entries = []
    for vdi in vdis:
        if vdi.get("deleted"):  # only its snapshots are left
            continue
        owner = owners.get(vdi["name"])
        reason = "it is a volume already" if owner else _objection(vdi, granted, pool)
        entries.append(
            {
                "reference": {"source-name": vdi["name"]},
                "size": -(-vdi["size"] // GIB),
                "safe_to_manage": reason is None,
                "reason_not_safe": reason,
                "cinder_id": owner,
                "extra_info": None,
            }
        )
    return entries


def _objection(vdi: Answer, granted: set[str], pool: Answer) -> str | None:
    if vdi["name"] in granted:
        return "it is granted to an NVMe host: revoke that first"
    if vdi["writers"]:
        return f"it is in use by {vdi['writers'][0]}"
    if vdi.get("multiWriter"):
        return "it is shared: run `sheep vdi unshare` first"
    if vdi.get("standby"):
        return "it is the standby of a mirror"
    if vdi.get("encryption"):
        return "the cluster encrypts it, and NVMe/TCP would carry its plaintext"
    if options.layout_of(vdi) != options.layout_of(pool):
        return f"this back end needs {options.layout_of(pool)}: run `sheep vdi alter-copy` first"
    return None


def _owners(names: Sequence[str]) -> dict[str, str]:
    """Return the ID of the volume, on any back end, that each of these VDIs belongs to."""
    ids = [name[-UUID_LENGTH:] for name in names]
    owners = {}
    for column in "id", "_name_id":  # a migrated volume has the name of its copy
        for volume in objects.VolumeList.get_all(
            context.get_admin_context(), filters={column: ids}
        ):
            owners[volume.name_id] = volume.id
    return {name: owners[id_] for name, id_ in zip(names, ids) if id_ in owners}
