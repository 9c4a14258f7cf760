"""The health gate of a hub's upgrade, and the file in /run from which it learns the hub's state."""

import asyncio
import os
from contextlib import suppress

import msgspec
from msgspec import Struct

from edge.errors import StoreError
from edge.util import decoding, files
from hub import api_probe
from hub.broker.hub_client import HubMqttClient
from hub.settings import Settings

RUNTIME_FOLDER = "/run/tutti-hub"
POLL_INTERVAL = 2.0
HEALTH_FILE = f"{RUNTIME_FOLDER}/health.json"


class HubHealth(Struct, frozen=True):
    """The state of a hub. An older release reads it, so fields may only be added."""

    has_broker: bool = False
    online: int = 0
    """How many devices have sent a message since the broker started, and are still connected."""
    is_follower: bool = False


async def publish_health(link: HubMqttClient) -> None:
    """Keep the file up to date under systemd, which removes it when the hub stops."""
    while os.environ.get("RUNTIME_DIRECTORY") == RUNTIME_FOLDER:
        state = link.writer.state
        online = sum(e.is_online and e.at >= state.broker_since for e in state.presence.values())
        content = msgspec.json.encode(HubHealth(link.is_connected, online))
        with suppress(StoreError):
            files.write_without_fsync(HEALTH_FILE, content)
        await asyncio.sleep(POLL_INTERVAL)


def read_health(config: Settings) -> HubHealth | None:
    """Return the hub's state, or None if its API does not answer."""
    if api_probe.fetch_status(config) is None:
        return None
    content = files.read_small_file_or_empty(HEALTH_FILE)
    if config.database and not content:
        return HubHealth(is_follower=True)
    with suppress(*decoding.DECODE_ERRORS):
        return msgspec.json.decode(content, type=HubHealth)
    return None


def find_regression(before: HubHealth, now: HubHealth | None) -> str:
    """Return how the hub is worse off than before the upgrade, or ""."""
    if now is None:
        return "its API does not answer"
    if now.is_follower:  # the leader has the broker and the devices
        return ""
    if before.has_broker and not now.has_broker:
        return "it is not connected to the broker"
    if before.online and 2 * now.online <= before.online:
        return f"only {now.online} of {before.online} devices are back"
    return ""
