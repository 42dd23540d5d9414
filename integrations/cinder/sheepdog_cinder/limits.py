"""The back-end QoS of a volume type, as the settings iops and bandwidth of a VDI."""

from __future__ import annotations

import logging
import re
from collections.abc import Mapping
from typing import Any

LOG = logging.getLogger(__name__)

# Each setting has Nova's key, so that one QoS serves both ends, and the least value of the cluster.
SETTINGS = {"iops": ("total_iops_sec", 10), "bandwidth": ("total_bytes_sec", 1 << 20)}
SUFFIXES = ("", "_per_gb", "_per_gb_min", "_max")


def settings(qos: Mapping[str, Any] | None, size_gib: int) -> dict[str, str]:
    """Return all settings for a volume of this size. An empty value removes a limit."""
    specs: Mapping[str, str] = {}
    if qos and qos["consumer"] != "front-end":
        specs = qos["specs"]
        known = {key + suffix for key, _ in SETTINGS.values() for suffix in SUFFIXES}
        if qos["consumer"] == "back-end" and (unknown := sorted(set(specs) - known)):
            LOG.warning("Sheepdog does not apply %r of the QoS %r", unknown, qos["name"])
    result = {}
    for setting, (key, least) in SETTINGS.items():
        value = _number(specs, key)
        if per_gib := _number(specs, f"{key}_per_gb"):
            value = max(per_gib * size_gib, _number(specs, f"{key}_per_gb_min"))
            value = min(value, _number(specs, f"{key}_max") or value)
        result[setting] = str(max(value, least)) if value else ""
    return result


def _number(specs: Mapping[str, str], key: str) -> int:
    text = specs.get(key, "0")
    if not re.fullmatch(r"[0-9]{1,15}", text):
        raise ValueError(f"{key} must be a whole number, or 0 for no limit, not {text!r}")
    return int(text)
