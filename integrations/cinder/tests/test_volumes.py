"""Volumes and snapshots through the VolumeManager, checked with the program sheep."""

import json
import os
import subprocess
import unittest

from cinder import db
from cloud import PREFIX, cloud

GIB = 1 << 30


def sheep(*args, data=b""):
    done = subprocess.run(["sheep", *args], input=data, capture_output=True, timeout=120)
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout


def name(volume):
    return PREFIX + volume.name


def write(volume, data):
    sheep("vdi", "write", name(volume), "0", str(len(data)), data=data)


def read(volume, length):
    return sheep("vdi", "read", name(volume), "0", str(length))


def rows(volume):
    """Return the kind and the size of the VDI and of each of its snapshots."""
    lines = [line.split() for line in sheep("vdi", "list", "--raw").decode().splitlines()]
    return [(line[0], int(line[3])) for line in lines if line[1] == name(volume)]


def trash():
    return sheep("vdi", "list", "--trash", "--json").decode()


class Case(unittest.TestCase):
    def setUp(self):
        self.cloud = cloud()
        self.volume = self.create()

    def create(self, size=1, **source):
        volume = self.cloud.create(size, **source)
        self.addCleanup(self.cloud.driver.delete_volume, volume)
        self.assertEqual(volume.status, "available")
        return volume


class Volumes(Case):
    def test_create_extend_delete(self):
        self.assertEqual(rows(self.volume), [("=", GIB)])
        self.assertEqual(self.cloud.extend(self.volume, 3).size, 3)
        self.assertEqual(rows(self.volume), [("=", 3 * GIB)])
        self.cloud.delete(self.volume)
        self.assertEqual(rows(self.volume), [])

    def test_clone_is_larger_and_outlives_its_source(self):
        write(self.volume, b"source")
        clone = self.create(2, source_volid=self.volume.id)
        self.assertEqual(rows(self.volume), [("=", GIB)])
        write(self.volume, b"later!")
        self.cloud.delete(self.volume)
        self.assertEqual(read(clone, 6), b"source")
        self.assertEqual([size for _, size in rows(clone)], [2 * GIB])

    def test_volume_outlives_its_snapshot(self):
        write(self.volume, b"monday")
        snapshot = self.cloud.snapshot(self.volume)
        write(self.volume, b"friday")
        copy = self.create(snapshot_id=snapshot.id)
        self.cloud.delete_snapshot(snapshot)
        self.assertEqual(rows(self.volume), [("=", GIB)])
        self.assertEqual(read(copy, 6), b"monday")

    def test_revert_keeps_the_size(self):
        write(self.volume, b"monday")
        snapshot = self.cloud.snapshot(self.volume)
        write(self.volume, b"friday")
        self.cloud.revert(self.cloud.extend(self.volume, 2), snapshot)
        self.assertEqual(self.cloud.fresh(self.volume).status, "available")
        self.assertEqual(read(self.volume, 6), b"monday")
        self.assertEqual([size for _, size in rows(self.volume)], [GIB, 2 * GIB])

    def test_operations_can_be_repeated(self):
        driver, snapshot = self.cloud.driver, self.cloud.snapshot(self.volume)
        clone = self.create(source_volid=self.volume.id)
        write(self.volume, b"kept")
        write(clone, b"also")
        driver.create_volume(self.volume)
        driver.create_snapshot(snapshot)
        driver.create_cloned_volume(clone, self.volume)
        self.assertEqual(read(self.volume, 4) + read(clone, 4), b"keptalso")
        self.assertEqual(len(rows(self.volume)), 2)
        for _ in range(2):
            driver.delete_snapshot(snapshot)
            driver.delete_volume(self.volume)
        self.assertEqual(rows(self.volume), [])

    def test_delete_takes_snapshots_that_cinder_does_not_know(self):
        sheep("vdi", "snapshot", "-s", "nightly", name(self.volume))
        self.cloud.delete(self.volume)
        self.assertEqual(rows(self.volume), [])

    def test_retype_keeps_the_vdi_and_its_snapshot(self):
        write(self.volume, b"kept")
        self.cloud.snapshot(self.volume)
        new_type = self.cloud.new_type("front-end", total_iops_sec="5000")
        self.cloud.retype(self.volume, new_type)
        self.assertEqual(self.cloud.fresh(self.volume).volume_type_id, new_type)
        self.assertEqual(read(self.volume, 4), b"kept")
        self.assertEqual(len(rows(self.volume)), 2)

    def test_only_temporary_clones_bypass_the_trash(self):
        driver, context = self.cloud.driver, self.cloud.context
        clone = driver._create_temp_cloned_volume(context, self.volume)
        snapshot = driver._create_temp_snapshot(context, self.volume)
        migrated = self.create(use_quota=False, migration_status="deleting")
        self.cloud.delete(clone)
        self.cloud.delete_snapshot(snapshot)
        self.assertEqual(rows(clone), [])
        self.assertNotIn(name(clone), trash())
        self.assertNotIn(snapshot.name, trash())
        for volume in migrated, self.volume:
            driver.delete_volume(volume)
            self.assertIn(name(volume), trash())

    def test_clones_of_a_cached_image_share_one_snapshot(self):
        write(self.volume, b"image")
        db.image_volume_cache_create(
            self.cloud.context, self.volume.host, None, self.volume.id, None, self.volume.id, 1
        )
        clones = [self.create(size, source_volid=self.volume.id) for size in (1, 2)]
        self.assertEqual(rows(self.volume), [("s", GIB), ("=", GIB)])
        self.cloud.delete(self.volume)
        self.assertEqual([read(clone, 5) for clone in clones], [b"image"] * 2)

    def test_statistics_are_the_clusters(self):
        before = self.cloud.driver.get_volume_stats(refresh=True)
        self.create(5)
        stats = self.cloud.driver.get_volume_stats(refresh=True)
        self.assertEqual(stats["backend_state"], "up")
        self.assertEqual(stats["provisioned_capacity_gb"] - before["provisioned_capacity_gb"], 5)
        self.assertTrue(0 < stats["free_capacity_gb"] <= stats["total_capacity_gb"], stats)


@unittest.skipUnless(os.environ.get("TEST_QUOTA_GIB"), "the token is not a tenant's")
class Quota(Case):
    def test_free_space_is_the_rest_of_the_quota(self):
        stats = self.cloud.driver.get_volume_stats(refresh=True)
        quota = int(os.environ["TEST_QUOTA_GIB"])
        self.assertEqual(stats["total_capacity_gb"], quota, json.dumps(stats))
        self.assertEqual(stats["free_capacity_gb"], quota - 1)

    def test_refusal_names_the_limit(self):
        with self.assertRaisesRegex(Exception, "limit"):
            self.cloud.create(int(os.environ["TEST_QUOTA_GIB"]))
