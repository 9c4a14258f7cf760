"""A device's real connection to a real broker, with test documents."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from random import Random

from edge.sealing import from_text
from hub.keys import authority
from node.desired.agent import Agent
from node.desired.wakeup import Wakeup
from node.device import journal
from node.device.device import CERTIFICATE_FILE, Device
from node.device.identity import Identity
from node.device.store import StateStore
from node.settings import UPLINK_PROFILES
from node.uplink.hub_connection import HubConnection
from tests.support import builders
from tests.support.broker_site import HOST, BrokerSite, eventually

N1 = builders.Device("n1")


def device(site: BrokerSite, port: int = 0) -> Device:
    """Return an enrolled device with its certificate on disk.

    ``port`` overrides the broker's port.
    """
    here = builders.hub_site(broker=f"mqtts://{HOST}:{port or site.port}")
    trust = builders.trusted(hubs=(here,), ca=site.ca_pem.decode())
    member = builders.signed(builders.member(N1))
    folder = site.folder / "n1"
    folder.mkdir()
    key = from_text(N1.tls.public)
    certificate = authority.issue_device_certificate(site.ca, "n1", key, site.window)
    (folder / CERTIFICATE_FILE).write_bytes(certificate)
    return Device(
        identity=Identity(
            sign=N1.sign, seal=N1.seal, public=N1.keys, tls=N1.tls.seed, mesh=N1.mesh
        ),
        store=StateStore(folder),
        ledger=builders.ledger_of(
            [builders.signed(trust), builders.signed(builders.voucher()), member]
        ),
        clock=lambda: builders.NOW,
    )


def connection_of(mine: Device, on_work: Callable[[], None] = lambda: None) -> HubConnection:
    """Return a device's link, which does not run yet."""
    return HubConnection(
        agent=Agent(
            device=mine,
            journal=journal.load(mine.store.folder / "events.jsonl"),
            facts=builders.facts(),
        ),
        profile=UPLINK_PROFILES["lan"],
        wakeup=Wakeup(),
        report_due=asyncio.Event(),
        rng=Random(1),
        on_mesh=lambda _: None,
        on_call=lambda _: None,
        on_work=on_work,
        on_state=lambda **_: None,
    )


@asynccontextmanager
async def linked(
    site: BrokerSite, port: int = 0, on_work: Callable[[], None] = lambda: None
) -> AsyncIterator[HubConnection]:
    """Give the device's link, connected."""
    link = connection_of(device(site, port), on_work)
    task = asyncio.create_task(link.run())
    try:
        # `is_connected` is true earlier, while the link has yet to handle the event.
        await eventually(link.reconnected.is_set)
        yield link
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
