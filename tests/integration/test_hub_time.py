"""A device without NTP fetches the time from a real hub."""

import asyncio
import os
import time

import pytest

from edge import joinfile
from node.device.device import open_device_state
from node.images.hub_source import hub_sources
from node.rollout.update_clock import HubTime
from node.settings import Settings
from node.uplink import enrol
from node.uplink.hub_time import HubTimeService
from tests.support import hubs, links
from tests.support.broker_site import eventually

pytestmark = pytest.mark.long


async def fetch(device) -> float | None:
    """Return the hub's time. The first address that the device tries has no server."""
    link = links.connection_of(device)
    hub_time = HubTime(time.monotonic)
    changed = asyncio.Event()
    service = HubTimeService(
        hub_time=hub_time,
        link=link,
        hubs=lambda: hub_sources(device, f"https://127.0.0.1:{hubs.free_port()}"),
        on_change=changed.set,
    )
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(link.run()), group.create_task(service.run())]
        await eventually(link.reconnected.is_set)
        assert hub_time.read() is None
        service.wake()
        await eventually(changed.is_set)
        for task in tasks:
            task.cancel()
    return hub_time.read()


def test_device_with_a_slow_clock_learns_the_hubs_time(tmp_path) -> None:
    with hubs.site(tmp_path) as site:
        fingerprint = site.init()
        site.start()
        hub = ("--hub", site.url, "--fingerprint", fingerprint)
        site.edgectl("fleet", "init", "acme", "--no-passphrase", *hub)
        join = joinfile.parse(site.edgectl("token", "create", "--site", "lab").stdout)
        settings = Settings(state=tmp_path / "n1")
        device = open_device_state(settings, join, os.urandom, lambda: time.time() - 240)
        enrol.enrol(device, join, "n1", iter(join.hubs))
        assert asyncio.run(fetch(device)) == pytest.approx(time.time(), abs=10)
