"""Limits, migration and adoption through the VolumeManager."""

import json
import os
import unittest
import uuid

from cinder import exception
from cloud import PREFIX
from test_attachments import A
from test_volumes import GIB, Case, name, read, rows, sheep, write


def vdi(cloud, volume):
    return cloud.driver._call("GET", "vdis", name(volume))


class Limits(Case):
    def settings(self, volume):
        return vdi(self.cloud, volume).get("settings", {})

    def test_front_end_limits_go_to_nova(self):
        self.cloud.retype(self.volume, self.cloud.new_type("front-end", read_iops_sec="500"))
        self.assertEqual(self.cloud.attach(self.volume, A)["qos_specs"], {"read_iops_sec": "500"})
        self.assertEqual(self.settings(self.volume), {})

    def test_back_end_limits_follow_the_size_and_the_type(self):
        limited = self.cloud.new_type(
            "back-end",
            total_iops_sec_per_gb="6",
            total_iops_sec_max="20",
            total_bytes_sec="5000000",
        )
        volume = self.create(volume_type_id=limited)
        self.assertEqual(self.settings(volume), {"iops": "10", "bandwidth": "5000000"})
        clone = self.create(2, source_volid=volume.id, volume_type_id=limited)
        self.assertEqual(self.settings(clone)["iops"], "12")
        self.assertEqual(self.settings(self.cloud.extend(volume, 4))["iops"], "20")
        self.cloud.retype(volume, self.cloud.new_type("both", total_iops_sec="700"))
        self.assertEqual(self.settings(volume), {"iops": "700"})
        self.cloud.retype(volume, self.cloud.type["id"])
        self.assertEqual(self.settings(volume), {})

    @unittest.skipUnless(os.environ.get("TEST_QUOTA_GIB"), "the token is not a tenant's")
    def test_ceiling_replaces_a_higher_limit(self):
        self.cloud.retype(self.volume, self.cloud.new_type("both", total_iops_sec="100"))
        fast = self.cloud.new_type("both", total_iops_sec="9000", total_bytes_sec="5000000")
        self.cloud.retype(self.volume, fast)
        self.cloud.attach(self.volume, A)
        self.assertEqual(self.settings(self.volume), {"bandwidth": "5000000"})

    def test_limits_of_an_operator_stay(self):
        sheep("vdi", "set", name(self.volume), "iops=300")
        self.cloud.attach(self.cloud.extend(self.volume, 2), A)
        self.assertEqual(self.settings(self.volume), {"iops": "300"})

    def test_bad_limit_is_named(self):
        bad = {"id": self.cloud.new_type("back-end", total_iops_sec="many")}
        with self.assertRaisesRegex(exception.InvalidQoSSpecs, "total_iops_sec .* 'many'"):
            self.cloud.driver.retype(None, self.volume, bad, None, None)


class Migration(Case):
    def migrate(self, volume, home=None, **pool):
        target = self.cloud.driver.get_volume_stats(refresh=True)["sheepdog"]
        target = {"home": home or target["home"], "pool": {**target["pool"], **pool}}
        host = json.loads(json.dumps({"capabilities": {"sheepdog": target}}))
        return self.cloud.driver.migrate_volume(None, volume, host)[0]

    def test_only_this_cluster_takes_it_as_it_is(self):
        self.assertTrue(self.migrate(self.volume))
        self.assertFalse(self.migrate(self.volume, home=["another", PREFIX]))
        self.assertFalse(self.cloud.driver.migrate_volume(None, self.volume, {})[0])

    def test_layout_changes_in_place_except_for_a_tenant(self):
        write(self.volume, b"kept")
        allowed = not os.environ.get("TEST_QUOTA_GIB")
        for copies in 2, 3:
            self.assertEqual(self.migrate(self.volume, copies=copies), allowed or copies == 3)
            after = self.cloud.driver._call("GET", "vdis", name(self.volume), "copies")
            self.assertEqual(after["copies"], copies if allowed else 3)
        self.assertEqual(read(self.volume, 4), b"kept")

    def test_volumes_that_share_data_are_copied(self):
        for volume in self.volume, self.create(source_volid=self.volume.id):
            self.assertFalse(self.migrate(volume, copies=2))
            self.assertNotIn("nextCopies", vdi(self.cloud, volume))
            self.assertEqual(vdi(self.cloud, volume)["copies"], 3)

    def test_copies_are_sparse_unless_one_is_encrypted(self):
        def sparse():
            found = self.cloud.manager.get_capabilities(self.cloud.context, False)
            return found["sparse_copy_volume"]

        self.assertTrue(sparse())
        target = self.cloud.record(
            use_quota=False,
            migration_status=f"target:{self.volume.id}",
            encryption_key_id=str(uuid.uuid4()),
        )
        self.assertFalse(sparse())
        target.destroy()
        self.assertTrue(sparse())


class Adoption(Case):
    def stranger(self, *flags):
        old = f"{PREFIX}old-{uuid.uuid4()}"
        sheep("vdi", "create", *flags, old, "1536M")
        return old

    def listed(self, old):
        entries = self.cloud.manager.get_manageable_volumes(
            self.cloud.context, None, 1000, 0, ["reference"], ["asc"], want_objects=True
        )
        return next(entry for entry in entries if entry.reference == {"source-name": old})

    def test_vdi_becomes_a_volume_and_can_be_released(self):
        old = self.stranger()
        sheep("vdi", "write", old, "0", "4", data=b"mine")
        self.assertTrue(self.listed(old).safe_to_manage)
        volume = self.cloud.adopt(old)
        self.assertEqual((volume.status, volume.size), ("available", 2))
        self.assertEqual(rows(volume), [("=", 2 * GIB)])
        self.cloud.manager.delete_volume(self.cloud.context, volume, unmanage_only=True)
        again = self.cloud.adopt(name(volume))
        self.assertEqual(read(again, 4), b"mine")
        self.cloud.delete(again)

    def test_refusals_say_why_and_change_nothing(self):
        shared, granted = self.stranger("--shared"), self.stranger()
        sheep("nvme", "grant", "--no-auth", granted, A)
        migrated = self.create(_name_id=str(uuid.uuid4()))
        before = sheep("vdi", "list", "--raw")
        for old, reason in (
            (name(self.volume), "a volume already"),
            (name(migrated), "a volume already"),
            (shared, "unshare"),
            (granted, "revoke"),
            ("../none", "must be a VDI"),
        ):
            with self.assertRaisesRegex(exception.ManageExistingInvalidReference, reason):
                self.cloud.adopt(old)
        self.assertEqual(self.listed(name(migrated)).cinder_id, migrated.id)
        self.assertEqual(sheep("vdi", "list", "--raw"), before)
        sheep("nvme", "revoke", granted, A)
        for old in shared, granted:
            sheep("vdi", "delete", "-f", old)
