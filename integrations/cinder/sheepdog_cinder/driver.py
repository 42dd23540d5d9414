"""Cinder's volumes as VDIs, attached by NVMe/TCP.

Every operation can be repeated after an interruption. Names contain Cinder's UUIDs, so a VDI or a
snapshot that exists already is the result of an earlier attempt.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from typing import Any

from cinder import exception
from cinder.objects.snapshot import Snapshot
from cinder.objects.volume import Volume
from cinder.volume import driver

from sheepdog_cinder import VERSION, api, options

LOG = logging.getLogger(__name__)
GIB = 1 << 30

Connector = Mapping[str, Any]


class SheepdogDriver(driver.VolumeDriver):
    VERSION = VERSION

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.configuration.append_config_values(options.OPTIONS)

    @staticmethod
    def get_driver_options() -> list[Any]:
        return options.OPTIONS

    def do_setup(self, context: object) -> None:
        conf = self.configuration
        if not conf.sheepdog_addresses:
            raise exception.InvalidInput(reason="set sheepdog_addresses to nodes of the cluster")
        if bool(conf.sheepdog_token_file) != bool(conf.sheepdog_ca_file):
            raise exception.InvalidInput(
                reason="a secure cluster needs both sheepdog_token_file and sheepdog_ca_file"
            )
        try:
            self._cluster = api.Cluster(
                conf.sheepdog_addresses, conf.sheepdog_token_file, conf.sheepdog_ca_file
            )
        except ValueError as error:
            raise exception.InvalidInput(reason=f"sheepdog_addresses: {error}") from error
        self._prefix: str = conf.sheepdog_prefix
        self._layout = options.layout(conf.sheepdog_copies, conf.sheepdog_class)

    def check_for_setup_error(self) -> None:
        tenant = self._call("GET", "space", query=self._layout).get("tenant")
        if tenant and not self._prefix.startswith(tenant["prefix"]):
            raise exception.InvalidInput(
                reason=f"the token is a tenant's: set sheepdog_prefix = {tenant['prefix']}"
            )
        if self._call("GET", "nvme", "exports", accept={"no-route"}) is None:
            raise exception.VolumeBackendAPIException(
                data="this release of Sheepdog has no NVMe/TCP: upgrade the cluster"
            )

    def _update_volume_stats(self) -> None:
        stats = {
            "volume_backend_name": self.configuration.safe_get("volume_backend_name") or "sheepdog",
            "vendor_name": "Sheepdog",
            "driver_version": VERSION,
            "storage_protocol": "NVMe-oF",
            "thin_provisioning_support": True,
            "thick_provisioning_support": False,
            "online_extend_support": True,
            "multiattach": False,
            "shared_targets": False,
            "reserved_percentage": self.configuration.reserved_percentage,
            "max_over_subscription_ratio": self.configuration.max_over_subscription_ratio,
        }
        try:
            pool = self._cluster.call("GET", "space", query=self._layout)["pools"][0]
            stats["backend_state"] = "up"
        except api.Error as error:
            LOG.error("Cannot read the cluster's free space: %s", error)
            pool = {"used": 0, "available": 0, "provisioned": 0}
            stats["backend_state"] = "down"
        stats["total_capacity_gb"] = (pool["used"] + pool["available"]) / GIB
        stats["free_capacity_gb"] = pool["available"] / GIB
        stats["provisioned_capacity_gb"] = pool["provisioned"] / GIB
        self._stats = stats

    # Volumes and snapshots

    def create_volume(self, volume: Volume) -> None:
        body = {"name": self._name(volume), "size": volume.size * GIB, **self._layout}
        self._call("POST", "vdis", body=body, accept={"exists"})

    def create_volume_from_snapshot(self, volume: Volume, snapshot: Snapshot) -> None:
        self._clone(volume, self._name(snapshot.volume), snapshot.name)

    def create_cloned_volume(self, volume: Volume, src_vref: Volume) -> None:
        source, tag = self._name(src_vref), f"clone-{volume.id}"
        self._call("POST", "vdis", source, "snapshots", body={"tag": tag}, accept={"exists"})
        try:
            self._clone(volume, source, tag)
        finally:
            self._call(
                "DELETE", "vdis", source, "snapshots", tag, query={"purge": 1}, accept={"missing"}
            )

    def _clone(self, volume: Volume, source: str, tag: str) -> None:
        body = {"name": self._name(volume), "from": f"{source}:{tag}"}
        self._call("POST", "vdis", body=body, accept={"exists"})
        self.extend_volume(volume, volume.size)

    def extend_volume(self, volume: Volume, new_size: int) -> None:
        self._call("POST", "vdis", self._name(volume), "resize", body={"size": new_size * GIB})

    def delete_volume(self, volume: Volume) -> None:
        # Cinder has deleted its own snapshots. Those of rules and interrupted clones are left.
        name = self._name(volume)
        query = {"withSnapshots": 1, "purge": int(_is_temporary_clone(volume))}
        try:
            self._revoke_leftovers(name)
            self._cluster.call("DELETE", "vdis", name, query=query)
        except api.Error as error:
            if error.code == "busy":
                LOG.error("Cannot delete %s: %s", name, error)
                raise exception.VolumeIsBusy(volume_name=name) from error
            if error.code != "missing":
                raise exception.VolumeBackendAPIException(data=str(error)) from error

    def retype(
        self, context: object, volume: Volume, new_type: object, diff: object, host: object
    ) -> bool:
        """Cinder asks only if the back end and the encryption stay, and so does the VDI."""
        return True

    def create_snapshot(self, snapshot: Snapshot) -> None:
        name, body = self._name(snapshot.volume), {"tag": snapshot.name}
        self._call("POST", "vdis", name, "snapshots", body=body, accept={"exists"})

    def delete_snapshot(self, snapshot: Snapshot) -> None:
        name = self._name(snapshot.volume)
        temporary = snapshot.get("use_quota") is False  # of a backup
        path, query = ("vdis", name, "snapshots", snapshot.name), {"purge": int(temporary)}
        self._call("DELETE", *path, query=query, accept={"missing"})

    def snapshot_revert_use_temp_snapshot(self) -> bool:
        return False  # a rollback is atomic

    def revert_to_snapshot(self, context: object, volume: Volume, snapshot: Snapshot) -> None:
        name = self._name(volume)
        self._revoke_leftovers(name)
        self._call("POST", "vdis", name, "snapshots", snapshot.name, "rollback")
        self.extend_volume(volume, volume.size)

    def copy_volume_to_image(self, context: object, volume: Volume, *args: Any) -> None:
        # If this host also runs the server, the end of the upload would revoke its access.
        if _attached_hosts(volume):
            raise exception.InvalidVolume(reason="it is attached: upload a clone of it instead")
        super().copy_volume_to_image(context, volume, *args)

    # Attachments

    def create_export(self, *args: object) -> None:
        """An export exists exactly while a host is granted."""

    ensure_export = remove_export = create_export

    def validate_connector(self, connector: Connector) -> None:
        if not connector.get("nqn"):
            raise exception.InvalidConnectorException(missing="nqn (install nvme-cli on the host)")

    def initialize_connection(self, volume: Volume, connector: Connector) -> dict[str, object]:
        name = self._name(volume)
        # Only an attachment that Cinder knows admits a second host, as in a live migration. A host
        # that it has forgotten must not write beside the new one.
        migrating = bool(_attached_hosts(volume))
        if not migrating:
            self._revoke_leftovers(name, keep=connector["nqn"])
        if not (connector.get("multipath") and connector.get("nvme_native_multipath")):
            LOG.warning(
                "Host %r uses no NVMe multipath: it waits for %s while one node is down",
                connector.get("host"),
                name,
            )
        # os-brick cannot authenticate.
        body = {"host": connector["nqn"], "also": migrating, "noAuth": True}
        export = self._call("POST", "vdis", name, "nvme", "hosts", body=body)
        # Without multipath, os-brick takes the first portal that answers.
        portals = sorted(
            export["portals"], key=lambda p: (p["node"] != export.get("holder"), not p["up"])
        )
        return {
            "driver_volume_type": "nvmeof",
            "data": {
                "target_nqn": export["nqn"],
                "vol_uuid": export["uuid"],
                "host_nqn": connector["nqn"],
                "portals": [(p["address"], str(p["port"]), "tcp") for p in portals],
                "discard": True,
            },
        }

    def terminate_connection(
        self, volume: Volume, connector: Connector | None, **kwargs: object
    ) -> bool:
        """Revoke the host, or all hosts without a connector. Return whether it keeps its grant."""
        name = self._name(volume)
        if not connector:
            hosts = [host["nqn"] for host in self._granted(name)]
        elif not connector.get("nqn"):  # it was never attached
            return False
        elif _attached_hosts(volume).count(connector["nqn"]) > 1:  # a server is rebuilt in place
            return True
        else:
            hosts = [connector["nqn"]]
        for nqn in hosts:  # by force: os-brick stays connected, and a failed host must be fenced
            self._call(
                "DELETE", "vdis", name, "nvme", "hosts", nqn, query={"force": 1}, accept={"missing"}
            )
        return False

    def _granted(self, name: str) -> list[Mapping[str, Any]]:
        exports = self._call("GET", "nvme", "exports", query={"vdi": name}, accept={"missing"})
        return [
            h for export in exports or [] if not export.get("snapshot") for h in export["hosts"]
        ]

    def _revoke_leftovers(self, name: str, keep: str = "") -> None:
        """Revoke grants that an interrupted attach has left. A connected host keeps its grant."""
        for host in self._granted(name):
            if host["nqn"] != keep:
                path = ("vdis", name, "nvme", "hosts", host["nqn"])
                self._call("DELETE", *path, accept={"missing", "unconfirmed"})

    def _name(self, volume: Volume) -> str:
        return f"{self._prefix}{volume.name}"

    def _call(self, method: str, *path: str, **kwargs: Any) -> Any:
        try:
            return self._cluster.call(method, *path, **kwargs)
        except api.Error as error:
            raise exception.VolumeBackendAPIException(data=str(error)) from error


def _is_temporary_clone(volume: Volume) -> bool:
    """Cinder makes one for a backup. A migration's temporary volume ends as the old original."""
    return volume.get("use_quota") is False and not volume.migration_status


def _attached_hosts(volume: Volume) -> list[str]:
    """Return the host's NQN for each attachment that has a connection. Old ones record no NQN."""
    return [
        (attachment.connector or {}).get("nqn", "")
        for attachment in volume.volume_attachment
        if attachment.connector or attachment.attach_status == "attached"
    ]
