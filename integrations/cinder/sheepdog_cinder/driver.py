"""Cinder's volumes as VDIs, attached by NVMe/TCP.

Every operation can be repeated after an interruption. Names contain Cinder's UUIDs, so a VDI or a
snapshot that exists already is the result of an earlier attempt.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from typing import Any

from cinder import context as contexts
from cinder import db, exception, objects
from cinder.objects.snapshot import Snapshot
from cinder.objects.volume import Volume
from cinder.volume import driver, volume_types, volume_utils

from sheepdog_cinder import VERSION, adoption, api, limits, options

LOG = logging.getLogger(__name__)
GIB = 1 << 30
IMAGE_TAG = "image"  # the snapshot of a volume in the image-volume cache
LIMITS_MARK = "cinder-limits"  # the attribute of a VDI whose limits come from its volume type

Connector = Mapping[str, Any]


class SheepdogDriver(driver.VolumeDriver):
    VERSION = VERSION
    SUPPORTS_ACTIVE_ACTIVE = True  # all state is in the cluster and in Cinder's database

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
        self._home = [self._call("GET", "status")["cluster"], self._prefix]

    @property
    def capabilities(self) -> dict[str, Any]:
        """Cinder reads these before each copy of a migration.

        A new VDI reads as zeros, so the copy may skip them. That is false behind an encryption
        layer, where a skipped block would read as noise.
        """
        temporary = objects.VolumeList.get_all(
            contexts.get_admin_context(), filters={"use_quota": False}
        )
        encrypting = any(v.encryption_key_id and v.migration_status for v in temporary)
        self._capabilities["sparse_copy_volume"] = not encrypting
        return self._capabilities

    @capabilities.setter
    def capabilities(self, value: dict[str, Any]) -> None:
        self._capabilities = value

    def _update_volume_stats(self) -> None:
        stats: dict[str, Any] = {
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
            stats["sheepdog"] = {"home": self._home, "pool": pool}  # for migrate_volume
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
        self._limit(self._name(volume), volume.volume_type_id, volume.size)

    def create_volume_from_snapshot(self, volume: Volume, snapshot: Snapshot) -> None:
        self._clone(volume, self._name(snapshot.volume), snapshot.name)

    def create_cloned_volume(self, volume: Volume, src_vref: Volume) -> None:
        # A cached image never changes. Its clones share one snapshot, or each would add a layer.
        cached = db.image_volume_cache_get_by_volume_id(contexts.get_admin_context(), src_vref.id)
        source, tag = self._name(src_vref), IMAGE_TAG if cached else f"clone-{volume.id}"
        self._call("POST", "vdis", source, "snapshots", body={"tag": tag}, accept={"exists"})
        try:
            self._clone(volume, source, tag)
        finally:
            if not cached:
                path = ("vdis", source, "snapshots", tag)
                self._call("DELETE", *path, query={"purge": 1}, accept={"missing"})

    def _clone(self, volume: Volume, source: str, tag: str) -> None:
        body = {"name": self._name(volume), "from": f"{source}:{tag}"}
        self._call("POST", "vdis", body=body, accept={"exists"})
        self.extend_volume(volume, volume.size)

    def extend_volume(self, volume: Volume, new_size: int) -> None:
        self._call("POST", "vdis", self._name(volume), "resize", body={"size": new_size * GIB})
        self._limit(self._name(volume), volume.volume_type_id, new_size)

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

    # Types and back ends

    def retype(
        self, context: object, volume: Volume, new_type: Any, diff: object, host: object
    ) -> bool:
        """Cinder asks only if the back end and the encryption stay, and so does the VDI."""
        self._limit(self._name(volume), new_type["id"], volume.size)
        return True

    def _limit(self, name: str, type_id: str, size: int) -> None:
        """Apply a type's back-end QoS. Without one, limits that an operator has set stay."""
        qos = volume_types.get_volume_type_qos_specs(type_id)["qos_specs"]
        try:
            settings = limits.settings(qos, size)
        except ValueError as error:
            raise exception.InvalidQoSSpecs(reason=str(error)) from error
        mark = ("vdis", name, "attributes", LIMITS_MARK)
        if any(settings.values()):
            self._call("PUT", *mark, body={"value": "true"})
            self._set_limits(name, settings)
        elif self._call("GET", *mark, accept={"missing"}) is not None:
            self._set_limits(name, settings)
            self._call("DELETE", *mark, accept={"missing"})

    def _set_limits(self, name: str, settings: Mapping[str, str]) -> None:
        """A tenant's ceiling takes the place of a higher limit, and must not fail an attach."""
        path = ("vdis", name, "settings")
        for key, value in settings.items():
            if self._call("POST", *path, body={"settings": {key: value}}, accept={"refused"}):
                continue
            LOG.warning("The tenant's ceiling limits the %s of %s, not its QoS", key, name)
            self._call("POST", *path, body={"settings": {key: ""}}, accept={"refused"})

    def migrate_volume(
        self, context: object, volume: Volume, host: Mapping[str, Any]
    ) -> tuple[bool, None]:
        """Give the VDI the layout of another back end of this cluster, or let Cinder copy it."""
        name, target = self._name(volume), host.get("capabilities", {}).get("sheepdog")
        if not target or target["home"] != self._home:
            return False, None
        vdi, layout = self._call("GET", "vdis", name), options.layout_of(target["pool"])
        changing = any(key in vdi for key in ("nextCopies", "nextClass", "nextEncoding"))
        if options.layout_of(vdi) == layout and not changing:
            return True, None
        # The user has asked for fewer copies. Other questions, such as about space, count as no.
        query = {"force": int(target["pool"]["copies"] < vdi["copies"])}
        body: dict[str, object] = {**layout, "alone": True}
        try:
            self._cluster.call("POST", "vdis", name, "copies", body=body, query=query)
        except api.Error as error:
            if error.code == "unreachable":
                raise exception.VolumeBackendAPIException(data=str(error)) from error
            LOG.info("Cinder copies %s, since it cannot change in place: %s", name, error)
            return False, None
        return True, None

    # Adoption

    def get_manageable_volumes(self, cinder_volumes: object, *paging: Any) -> Any:
        return volume_utils.paginate_entries_list(self._candidates(), *paging)

    def manage_existing_get_size(self, volume: Volume, existing_ref: Mapping[str, str]) -> int:
        reference = {"source-name": existing_ref.get("source-name")}
        reason = f"source-name must be a VDI whose name begins with {self._prefix!r}"
        for entry in self._candidates():
            if entry["reference"] == reference:
                if entry["safe_to_manage"]:
                    return int(entry["size"])
                reason = entry["reason_not_safe"]
        raise exception.ManageExistingInvalidReference(existing_ref=existing_ref, reason=reason)

    def manage_existing(self, volume: Volume, existing_ref: Mapping[str, str]) -> None:
        size = self.manage_existing_get_size(volume, existing_ref)
        old, name = existing_ref["source-name"], self._name(volume)
        self._limit(old, volume.volume_type_id, size)
        self._call("POST", "vdis", old, "resize", body={"size": size * GIB})
        # The rename comes last, so that a failure leaves the VDI under the name that people know.
        if self._call("POST", "vdis", old, "rename", body={"to": name}, accept={"missing"}) is None:
            self._call("GET", "vdis", name)  # the first answer may have been lost

    def _candidates(self) -> list[dict[str, Any]]:
        vdis = [vdi for vdi in self._call("GET", "vdis") if vdi["name"].startswith(self._prefix)]
        pool = self._call("GET", "space", query=self._layout)["pools"][0]
        return adoption.candidates(vdis, self._call("GET", "nvme", "exports"), pool)

    # Attachments

    def create_export(self, *args: object) -> None:
        """An export exists exactly while a host is granted."""

    ensure_export = remove_export = create_export

    def validate_connector(self, connector: Connector) -> None:
        if not connector.get("nqn"):
            raise exception.InvalidConnectorException(missing="nqn (install nvme-cli on the host)")

    def initialize_connection(self, volume: Volume, connector: Connector) -> dict[str, object]:
        name = self._name(volume)
        self._limit(name, volume.volume_type_id, volume.size)  # the QoS may have changed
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
