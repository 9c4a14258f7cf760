"""Wires the mesh, the lease guard and failover into the device's daemon.

The mesh runs in its own thread; its callbacks are handed over to the event loop here.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random
from typing import Any

from edge import topics
from edge.errors import ConfigError
from edge.names import FleetName, NodeName, Slot
from netmesh.cipher import PairCipher
from netmesh.mdns.peers import Peers, Schedule
from netmesh.mesh import Ears, Mail, Mesh, boot_time
from netmesh.view import Address
from node.containers.podman_runtime import PodmanRuntime
from node.desired.agent import Agent
from node.desired.wakeup import Bell
from node.failover.loop import Site
from node.failover.saved import Memory
from node.failover.telling.site_view import EVERY
from node.lease.guard import Leases
from node.settings import Settings
from node.uplink import find
from node.uplink.link import Link
from node.uplink.neighbours.exchange import Exchange

REPORTS_PER_RELAY = 40
"""On a metered uplink, heartbeat-forwarding reports allowed per regular report."""
PASSED_ON = "passed-on"
"""Gossip key of devices that reach the broker by proxy, and so cannot be proxies."""
OUTBOX_MAX = 64
"""Datagrams that may queue for the broker: about what one device sends in 5 s."""


@dataclass(slots=True, kw_only=True)
class Neighbourhood:
    """Owns the mesh, the failover loop and the document exchange with neighbours."""

    agent: Agent
    runtime: PodmanRuntime
    settings: Settings
    bell: Bell
    told: asyncio.Event
    learned: asyncio.Event
    learn: Callable[[bytes], None]
    """Accepts a bundle of documents from any source."""
    mesh: Mesh = field(init=False)
    """Created at once, because the broker link uses it; it listens after `open`."""
    site: Site = field(init=False)
    exchange: Exchange = field(init=False)
    """Shares the hub's documents with neighbours while the hub is unreachable."""
    _loop: asyncio.AbstractEventLoop = field(init=False)
    _is_proxied: bool = False
    _changed: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the mesh's view of the site changes."""
    _outbox: asyncio.Queue[tuple[str, bytes]] = field(
        default_factory=lambda: asyncio.Queue(OUTBOX_MAX)
    )

    def __post_init__(self) -> None:
        """Create the mesh, with no neighbours and no link to hub or broker."""
        self.mesh = self._create_mesh()
        self.tell_links(is_connected=False, is_passed_on=False)

    def open(self) -> None:
        """Start listening, and make the first failover decision before anything runs.

        Raises `ConfigError` if the mesh's port is in use.
        """
        self._loop = asyncio.get_running_loop()
        try:
            self.mesh.start()
        except OSError as error:
            port = self.settings.mesh_port
            problem = f"cannot listen for neighbours on UDP port {port}: {error}"
            raise ConfigError(f"{problem}; set mesh_port on all devices") from error
        run = self.settings.run
        self.site = Site(
            agent=self.agent,
            mesh=self.mesh,
            leases=Leases(run, is_unit=self.settings.guard == "unit"),
            memory=Memory(self.agent.device.store.folder, run),
            port=self.settings.mesh_port,
            clock=boot_time,
            bell=self.bell.plan,
            told=self.told.set,
            learned=self.learned.set,
            woken=self.bell.site,
            expects_work=self.runtime.wake,
            relay_every=max(EVERY, self.settings.pace.report_every / REPORTS_PER_RELAY),
        )
        self.exchange = Exchange(
            agent=self.agent,
            mesh=self.mesh,
            rng=Random(),  # noqa: S311 - only picks a peer
            clock=boot_time,
            later=self._loop.call_later,
            learn=self.learn,
        )
        self.site.turn()
        self.told.set()

    def close(self) -> None:
        """Stop the mesh thread; local replicas keep running and keep their owner."""
        if not self.site.is_leaving:
            self.mesh.restart()
        self.mesh.stop()

    async def run(self, link: Link) -> None:
        """Run failover, discovery and forwarding via the broker until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self.site.work())
            group.create_task(self._drain_outbox(link))
            group.create_task(self._peer_discovery().run())

    def leave(self) -> None:
        """Start handing over the movable replicas."""
        self.agent.tell("leaving", self.agent.device.name, "handing over its replicas")
        self.site.leave()
        self.told.set()

    def shown(self) -> dict[str, Any]:
        """Return the site information that ``edge-node status`` shows."""
        return self.site.shown()

    def holder(self, slot: str) -> str:
        """Return the id of the device that owns a slot, or "" if none does."""
        owner = self.site.failover.tenure.owners.get(Slot(slot))
        planned, _ = self.site.papers.planned.get(Slot(slot), ("", 0))
        return owner.device if owner else planned

    def ways(self) -> tuple[Address, ...]:
        """Return the hub proxy addresses of neighbours that reach the broker."""
        view = self.mesh.view
        addresses = (
            (each.address[0], each.address[1] + 1)
            for device, each in view.peers.items()
            if each.has_hub and each.state == "alive" and each.address
            if PASSED_ON not in view.rumours.get(device, {})
        )
        return tuple(addresses) or find.remembered(self.agent.device.store.folder)

    def write_down(self, slot: Slot, note: str) -> None:
        """Ask the voters to record the state of a ``strict`` job."""
        self.site.write_down(slot, note)

    async def admit(self, slot: Slot, container: str, note: str) -> None:
        """Admit a container start; raise `RuntimeFailure` if it may not start."""
        await self.site.admit(slot, container, self.runtime.identify, note)

    def _create_mesh(self) -> Mesh:
        identity = self.agent.device.identity
        callbacks = Ears(
            on_change=lambda: self._call_in_loop(self._on_view_change),
            on_mail=lambda messages: self._call_in_loop(self._dispatch, messages),
            send_by_broker=lambda peer, data: self._call_in_loop(
                self._publish, peer, data
            ),
            on_error=lambda text: self._call_in_loop(
                self.agent.tell, "failed", "mesh", text
            ),
        )
        return Mesh(
            device=identity.device,
            cipher=PairCipher(identity.mesh, identity.sign),
            ears=callbacks,
            address=("", self.settings.mesh_port),
        )

    def _peer_discovery(self) -> Peers:
        return Peers(
            fleet=self.agent.ledger.fleet,
            device=self.agent.device.identity.device,
            port=self.settings.mesh_port,
            view=lambda: self.mesh.view,
            changed=self._changed,
            hint=self.mesh.hint,
            schedule=Schedule(rng=Random()),  # noqa: S311 - spreads load
        )

    def _call_in_loop(
        self, callback: Callable[..., object], *arguments: object
    ) -> None:
        with suppress(RuntimeError):  # the loop is closed: shutting down
            self._loop.call_soon_threadsafe(callback, *arguments)

    def _on_view_change(self) -> None:
        """Wake everything that depends on the state of the neighbours."""
        self.site.woken.set()
        self.bell.traffic.set()
        self._changed.set()

    def _dispatch(self, messages: Mail) -> None:
        """Route neighbours' messages to the document exchange or to failover."""
        if rest := tuple(each for each in messages if not self.exchange.take(*each)):
            self.site.take_mail(rest)

    def tell_links(self, *, is_connected: bool, is_passed_on: bool) -> None:
        """Record whether the broker, and so the hub, is reachable, and how."""
        self.mesh.set_links(hub=is_connected, broker=is_connected)
        if is_passed_on != self._is_proxied:
            self._is_proxied = is_passed_on
            if is_passed_on:
                self.mesh.announce(PASSED_ON, b"1")
            else:
                self.mesh.withdraw(PASSED_ON)

    def _publish(self, device: str, datagram: bytes) -> None:
        """Queue a datagram to send via the broker; drop it if the queue is full."""
        ledger = self.agent.ledger
        member = ledger.members.get(device)
        if member is None or self._outbox.full():
            return
        to, me = NodeName(member.member.name), NodeName(self.agent.device.name)
        topic = topics.mesh(FleetName(ledger.fleet), to, me)
        self._outbox.put_nowait((topic, datagram))

    async def _drain_outbox(self, link: Link) -> None:
        while True:
            await link.pass_on(*await self._outbox.get())
