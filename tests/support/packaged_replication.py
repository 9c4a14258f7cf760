"""A workload with a replicated volume on packaged devices."""

from tests.stock.device import Device

NOTES = """\
name = "notes"

[workload.notes]
image = "REGISTRY/web:1"
entrypoint = ["sh", "-c", "trap exit TERM; while sleep 0.2; do date >> /data/notes; done"]
volumes = ["data:/data"]
failover = "none"
replicate = { every = "10s" }
"""
DATA = "/var/lib/containers/storage/volumes/tutti-notes_data/_data"


def wait_for_new_copy(device: Device) -> None:
    def copy_age() -> float:
        listed = device.lab.rows("volumes", "--on", device.name)["volumes"]
        return next((e["age"] for e in listed if e["state"] == "copy" and e["age"]), 99.0)

    device.wait(lambda: copy_age() > 3, "an older copy")
    device.wait(lambda: copy_age() < 3, "a new copy")
