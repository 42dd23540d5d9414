"""Cinder's real VolumeManager on SQLite, with the driver as its back end.

The environment names the cluster: TEST_CLUSTER, and for a secure one TEST_TOKEN_FILE, TEST_CA_FILE
and TEST_PREFIX.
"""

import functools
import os
import tempfile
import uuid
from unittest import mock

from cinder import objects

objects.register_all()

from cinder import context, coordination, rpc  # noqa: E402
from cinder.common import config  # noqa: E402
from cinder.db import migration  # noqa: E402
from cinder.volume import manager, qos_specs, volume_types  # noqa: E402

PREFIX = os.environ.get("TEST_PREFIX", "")
HOST = "controller@sheepdog#sheepdog"
CONFIG = """
[DEFAULT]
transport_url = fake:/
state_path = {dir}
[database]
connection = sqlite:///{dir}/cinder.sqlite
sqlite_synchronous = false
[oslo_concurrency]
lock_path = {dir}
[sheepdog]
volume_driver = sheepdog_cinder.driver.SheepdogDriver
volume_backend_name = sheepdog
sheepdog_addresses = {addresses}
sheepdog_token_file = {token}
sheepdog_ca_file = {ca}
sheepdog_prefix = {prefix}
"""


class Cloud:
    """Each method does what Cinder's API service does before it calls the manager."""

    def __init__(self):
        self.dir = tempfile.TemporaryDirectory()
        file = os.path.join(self.dir.name, "cinder.conf")
        with open(file, "w") as out:
            out.write(
                CONFIG.format(
                    dir=self.dir.name,
                    addresses=os.environ["TEST_CLUSTER"],
                    token=os.environ.get("TEST_TOKEN_FILE", ""),
                    ca=os.environ.get("TEST_CA_FILE", ""),
                    prefix=PREFIX,
                )
            )
        config.CONF([], project="cinder", default_config_files=[file])
        rpc.init(config.CONF)
        coordination.COORDINATOR.start()
        migration.db_sync()
        self.context = context.RequestContext("user", "project", is_admin=True)
        self.type = volume_types.get_default_volume_type(self.context)
        service = objects.Service(
            self.context, host=HOST.split("#")[0], binary="cinder-volume", topic="cinder-volume"
        )
        service.create()
        self.manager = manager.VolumeManager(
            "sheepdog_cinder.driver.SheepdogDriver", "sheepdog", host=HOST.split("#")[0]
        )
        self.manager.init_host(service_id=service.id)
        self.driver = self.manager.driver
        assert self.driver.initialized, "the driver has not started"

    def fresh(self, thing):
        return type(thing).get_by_id(self.context, thing.id)

    def record(self, size=1, **source):
        volume = objects.Volume(
            self.context,
            size=size,
            host=HOST,
            status="creating",
            attach_status="detached",
            availability_zone="nova",
            user_id="user",
            project_id="project",
            **{"volume_type_id": self.type["id"], **source},
        )
        volume.create()
        return volume

    def create(self, size=1, **source):
        volume = self.record(size, **source)
        self.manager.create_volume(self.context, volume, allow_reschedule=False)
        return self.fresh(volume)

    def delete(self, volume, cascade=False):
        self.manager.delete_volume(self.context, self.fresh(volume), cascade=cascade)

    def extend(self, volume, size):
        with mock.patch("cinder.compute.API"):  # Nova, which is told of an attached volume
            self.manager.extend_volume(self.context, self.fresh(volume), size, [])
        return self.fresh(volume)

    def new_type(self, consumer, **limits):
        new = volume_types.create(self.context, str(uuid.uuid4()))
        qos = qos_specs.create(self.context, new["name"], {"consumer": consumer, **limits})
        qos_specs.associate_qos_with_type(self.context, qos.id, new["id"])
        return new["id"]

    def retype(self, volume, type_id):
        """Give the volume a new type without a migration."""
        self.manager.retype(self.context, self.fresh(volume), type_id, {"host": HOST}, "never")

    def adopt(self, name):
        volume = self.record(0)
        self.manager.manage_existing(self.context, volume, {"source-name": name})
        return self.fresh(volume)

    def snapshot(self, volume):
        snapshot = objects.Snapshot(
            self.context,
            volume_id=volume.id,
            volume_size=volume.size,
            status="creating",
            user_id="user",
            project_id="project",
            volume_type_id=self.type["id"],
        )
        snapshot.create()
        self.manager.create_snapshot(self.context, snapshot)
        return self.fresh(snapshot)

    def delete_snapshot(self, snapshot):
        self.manager.delete_snapshot(self.context, self.fresh(snapshot))

    def revert(self, volume, snapshot):
        volume.update_single_status_where("reverting", "available")
        snapshot.update_single_status_where("restoring", "available")
        self.manager.revert_to_snapshot(self.context, self.fresh(volume), self.fresh(snapshot))

    def attach(self, volume, nqn):
        attachment = objects.VolumeAttachment(
            self.context,
            volume_id=volume.id,
            instance_uuid=str(uuid.uuid4()),
            attach_status="reserved",
            attach_mode="rw",
        )
        attachment.create()
        connector = {"host": "compute", "multipath": True, "nvme_native_multipath": True}
        if nqn:
            connector["nqn"] = nqn
        return self.manager.attachment_update(
            self.context, self.fresh(volume), connector, attachment.id
        )

    def detach(self, volume, connection):
        self.manager.attachment_delete(
            self.context, connection["attachment_id"], self.fresh(volume)
        )
        self.forget(volume, connection)

    def forget(self, volume, connection):
        self.manager.db.volume_detached(self.context, volume.id, connection["attachment_id"])


@functools.cache
def cloud():
    return Cloud()
