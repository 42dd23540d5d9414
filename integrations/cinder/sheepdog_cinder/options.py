"""The driver's options in cinder.conf."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from oslo_config import cfg

OPTIONS = [
    cfg.ListOpt("sheepdog_addresses", default=[], help="Nodes of the cluster: HOST[:PORT],..."),
    cfg.StrOpt("sheepdog_token_file", help="The file with the token for a secure cluster."),
    cfg.StrOpt("sheepdog_ca_file", help="The file with the secure cluster's CA certificate."),
    cfg.StrOpt(
        "sheepdog_prefix",
        default="",
        regex=r"^[^/:\s]*$",
        help="Text before the names of the VDIs. With a tenant's token: its name and a dot.",
    ),
    cfg.StrOpt(
        "sheepdog_copies",
        regex=r"^[1-9][0-9]*(:[1-9][0-9]*)?$",
        help="The number of copies of new volumes, or an erasure code such as 4:2.",
    ),
    cfg.StrOpt("sheepdog_class", help="The class of drives for new volumes, such as ssd."),
]


def layout(copies: str | None, drive_class: str | None) -> dict[str, object]:
    """Return the fields that select a pool, both for a new VDI and for the query of its space."""
    fields: dict[str, object] = {}
    if copies:
        fields = {"code": copies} if ":" in copies else {"copies": int(copies)}
    if drive_class:
        fields["class"] = drive_class
    return fields


def layout_of(answer: Mapping[str, Any]) -> dict[str, object]:
    """Return the complete layout of a VDI or a pool, as the fields that change a VDI to it."""
    redundancy = "code" if answer.get("code") else "copies"
    return {
        redundancy: answer[redundancy],
        "compress": answer.get("compress", False),
        "class": answer.get("class", "any"),
    }
