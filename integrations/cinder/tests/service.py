"""Runs a program of Cinder or Glance from Debian's Python packages: service.py PROGRAM ARGUMENT...

The test machine's kernel may lack nvme-tcp. So cinder-volume gets a stand-in for os-brick, which
connects to the same portals with nvme2nbd, and offers the disk as a loop device.
"""

import importlib
import os
import subprocess
import sys
import tempfile
import time

HOST_NQN = os.environ.get("TEST_HOST_NQN")


class Connector:
    def connect_volume(self, data):
        print("ATTACH", data["target_nqn"], flush=True)
        self.folder = tempfile.mkdtemp(dir="mounts")
        portals = [f"{address}:{port}" for address, port, _ in data["portals"]]
        bridge = ["nvme2nbd", data["host_nqn"], data["target_nqn"], *portals]
        ready = f"{self.folder}.pid"
        self.fuse = subprocess.Popen(["nbdfuse", "-P", ready, self.folder, "[", *bridge, "]"])
        while not os.path.exists(ready):
            assert self.fuse.poll() is None, "nbdfuse has ended"
            time.sleep(0.1)
        path = subprocess.check_output(["losetup", "-f", "--show", f"{self.folder}/nbd"], text=True)
        return {"type": "block", "path": path.strip()}

    def check_valid_device(self, path, run_as_root):
        return os.path.exists(path)

    def disconnect_volume(self, data, device, **options):
        subprocess.check_call(["losetup", "-d", device["path"]])
        subprocess.check_call(["umount", "-l", self.folder])
        os.rmdir(self.folder)  # also unmounts the copies in mount namespaces that began meanwhile
        self.fuse.wait()


sys.argv.pop(0)
project, program = sys.argv[0].split("-")
main = importlib.import_module(f"{project}.cmd.{program}").main
if program == "volume":
    from cinder.volume import volume_utils

    volume_utils.brick_get_connector = lambda *args, **kwargs: Connector()
    volume_utils.brick_get_connector_properties = lambda *args, **kwargs: {
        "host": HOST_NQN,
        "nqn": HOST_NQN,
        "multipath": True,
        "nvme_native_multipath": True,
    }
sys.exit(main())
