"""The page docs/guides/common-images.md, and the values that its manifests need to start."""

from pathlib import Path

from node.containers.replica import Replica
from node.reconcile import perform
from tests.support.podman_device import Device

PAGE = (Path(__file__).parents[2] / "docs/guides/common-images.md").read_text()
CONF = b"""
listener 1883
allow_anonymous true
persistence true
persistence_location /mosquitto/data/
"""
VALUES = {"password": b"correct horse", "conf": CONF}


async def start(device: Device, replica: Replica) -> None:
    """Start it for the first time."""
    for action in (await device.plan(replica)).actions:
        await perform.perform_action(action, device.runtime, device.vault, lambda _: VALUES)
