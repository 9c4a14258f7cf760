"""Connects the peer-to-peer mesh, lease enforcement and failover to the device's daemon.

The mesh runs in its own thread; its callbacks are handed over to the event loop here.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from math import inf
from random import Random

from edge import topics
from edge.errors import ConfigError
from edge.names import FleetName, NodeName, Slot
from edge.upgrades.releases import REBOOTING_FEATURE
from netmesh import address_gossip
from netmesh.cipher import PairwiseKeyCipher
from netmesh.gossip import SICK_KEY
from netmesh.mdns.peers import MdnsSearchSchedule, PeerDiscovery
from netmesh.mesh import Mesh, MeshCallbacks, MessageBatch, seconds_since_boot
from netmesh.view import Address
from node.containers.podman_runtime import PodmanRuntime
from node.desired.agent import Agent
from node.desired.wakeup import Wakeup
from node.device.sickness import LOOP_IDLE_MAX
from node.device.state_files import RunFolder
from node.failover import restarts
from node.failover.loop import FailoverLoop
from node.failover.reporting.site_view import HEARTBEAT_FORWARD_INTERVAL
from node.failover.state_store import FailoverStore
from node.failover.update_permits import GossipPublisher
from node.lease.guard import LeaseGuard
from node.settings import Settings
from node.uplink import hub_discovery
from node.uplink.hub_connection import HubConnection
from node.uplink.neighbours.exchange import DocumentSync

MAX_HEARTBEAT_FORWARDS_PER_REPORT = 40
"""The most extra reports that forward neighbours' heartbeats, per regular status report.

This limits the traffic on a metered uplink, where regular reports are rare.
"""
USES_HUB_PROXY_GOSSIP_KEY = "passed-on"
"""Gossip key of devices that reach the broker through a neighbour, and so cannot be proxies."""
RESTART_POLL_INTERVAL = 0.1  # seconds
RELAY_OVERHEAD_BYTES = 170
"""An estimate for each datagram through the broker: MQTT topic, TLS, TCP and its ACK."""
MAX_QUEUED_DATAGRAMS = 64
"""The most mesh datagrams queued for the MQTT broker: about what one device sends in 5 s."""


@dataclass(slots=True, kw_only=True)
class FailoverService:
    """Owns the peer-to-peer mesh, the failover loop and document sync with neighbours."""

    agent: Agent
    runtime: PodmanRuntime
    settings: Settings
    wakeups: Wakeup
    report_due: asyncio.Event
    status_due: asyncio.Event
    accept_documents: Callable[[bytes], None]
    """Called with each batch of signed documents that was fetched from a neighbour."""
    load_data_rules: Callable[[], None]
    mesh: Mesh = field(init=False)
    """The site's gossip mesh. It exists from the start, but listens only after `open`."""
    failover_loop: FailoverLoop = field(init=False)
    exchange: DocumentSync = field(init=False)
    """Shares the hub's documents with neighbours while the hub is unreachable."""
    message_handlers: list[Callable[[str, bytes], bool]] = field(default_factory=list)
    """Each is offered a neighbour's message, and returns whether it handled it."""
    view_listeners: list[Callable[[], None]] = field(default_factory=list)
    """Called when the neighbours' state or gossip changes."""
    can_hand_over_address: Callable[[], bool] = lambda: False
    """Returns whether this device has the floating address, and a neighbour can take it."""
    find_unlock_blocker: Callable[[], Awaitable[str]] | None = None
    """On an encrypted device: returns why it would stay locked after a reboot, or ""."""
    relayed_bytes: int = 0
    """The mesh traffic to and from the broker since the daemon started."""
    _loop: asyncio.AbstractEventLoop = field(init=False)
    _uplink_gossip: GossipPublisher = field(init=False)
    _changed: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the mesh's view of the site changes."""
    _outbox: asyncio.Queue[tuple[str, bytes]] = field(
        default_factory=lambda: asyncio.Queue(MAX_QUEUED_DATAGRAMS)
    )

    def __post_init__(self) -> None:
        """Create the mesh, with no neighbours and no link to hub or broker."""
        self.mesh = self._create_mesh()
        self._uplink_gossip = GossipPublisher(self.mesh)
        self.set_uplink_state(is_connected=False, is_passed_on=False)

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
            raise ConfigError(f"{problem}; set another mesh_port on all devices") from error
        run = self.settings.run
        self.failover_loop = FailoverLoop(
            agent=self.agent,
            mesh=self.mesh,
            leases=LeaseGuard(run, is_unit=self.settings.guard == "unit"),
            store=FailoverStore(self.agent.device.store.state, RunFolder(run)),
            port=self.settings.mesh_port,
            clock=seconds_since_boot,
            on_desired_change=self.wakeups.request_replan,
            request_report=self.report_due.set,
            on_owner_change=self._on_owner_change,
            wakeup=self.wakeups.site,
            load_data_rules=self.load_data_rules,
            fetch_documents=lambda: self.exchange.start_sync_if_due(has_hub=self.agent.has_uplink),
            on_takeover_likely=self.runtime.activate_podman_service,
            forward_interval=max(
                HEARTBEAT_FORWARD_INTERVAL,
                self.settings.uplink_profile.report_every / MAX_HEARTBEAT_FORWARDS_PER_REPORT,
            ),
        )
        self.exchange = DocumentSync(
            agent=self.agent,
            mesh=self.mesh,
            rng=Random(),  # noqa: S311 - only picks a peer
            clock=seconds_since_boot,
            call_later=self._loop.call_later,
            on_bundle=self.accept_documents,
        )
        self.failover_loop.step()
        self.report_due.set()

    def check_sickness(self, now: float) -> None:
        """Decide whether this device is sick, and gossip any change. It runs in the mesh thread."""
        monitor = self.agent.sickness
        if monitor.loop_ran_at == inf:  # the failover loop has not begun
            return
        if now > monitor.loop_ran_at + LOOP_IDLE_MAX:
            self._call_in_loop(self._note_loop_runs)
        if not monitor.evaluate(self.mesh.view, self.failover_loop.failure_timeout, now):
            return
        if monitor.gossip:
            self.mesh.announce(SICK_KEY, monitor.gossip)
        else:
            self.mesh.withdraw(SICK_KEY)
        self._call_in_loop(self._on_verdict_change)

    def _note_loop_runs(self) -> None:
        self.agent.sickness.loop_ran_at = self.failover_loop.clock()

    def _on_verdict_change(self) -> None:
        self.agent.apply_verdict()
        self.report_due.set()
        self._on_view_change()

    async def prepare_restart(self, grace: int) -> None:
        """Announce a restart of up to ``grace`` seconds, and wait until the leases outlast it."""
        loop = self.failover_loop
        if loop.is_leaving:
            return
        leasing = loop.failover.leasing
        self.mesh.announce_restart(grace)
        loop.restart_grace = grace
        leasing.renew_early(loop.clock())  # unlike an extension, a renewal needs only a majority
        loop.wakeup.set()
        pending = restarts.PendingRestart(grace=grace, announced_at=loop.clock())
        while not pending.can_exit(leasing, self.mesh.view, loop.clock()):  # noqa: ASYNC110
            await asyncio.sleep(RESTART_POLL_INTERVAL)
        loop.step()  # the lease guard must have the new deadlines
        for slot in restarts.unextended_leases(leasing, grace, loop.clock()):
            text = "cannot extend the lease for the restart of edge-node: not all voters granted it"
            self.agent.emit_event("failed", slot, text)

    def close(self) -> None:
        """Stop the mesh thread; local replicas keep running and do not fail over."""
        loop = self.failover_loop
        if loop.data and not loop.restart_grace:
            loop.data.record_shutdown()
        if not loop.is_leaving:
            self.mesh.restart()
        self.mesh.stop()

    async def run(self, link: HubConnection) -> None:
        """Run failover, peer discovery and the relay of mesh traffic via MQTT, until cancelled."""
        view_changed = asyncio.Event()
        self.view_listeners.append(view_changed.set)
        port = self.settings.mesh_port
        async with asyncio.TaskGroup() as group:
            group.create_task(address_gossip.exchange_addresses(self.mesh, port, view_changed))
            group.create_task(self.failover_loop.run())
            group.create_task(self.failover_loop.leases.supervise(seconds_since_boot))
            group.create_task(self._drain_outbox(link))
            group.create_task(self._peer_discovery().run())

    def leave(self) -> None:
        """Start handing over to neighbours the replicas that can fail over."""
        self.agent.emit_event("leaving", self.agent.device.name, "moving replicas to other devices")
        self.failover_loop.leave()
        self.report_due.set()

    def active_features(self) -> tuple[str, ...]:
        """Return what the status report says about a reboot, so that the hub moves the gateway."""
        return (REBOOTING_FEATURE,) if self.is_rebooting else ()

    @property
    def is_rebooting(self) -> bool:
        downtime = self.failover_loop.downtime
        return downtime is not None and downtime.tracker.is_handing_over

    def replica_owner_id(self, slot: str) -> str:
        """Return the id of the device that gets a replica's traffic, or "" if none does.

        That is normally the replica's owner. While this device has taken the replica over but still
        waits for the lease, the former owner keeps the traffic if it is alive.
        """
        owner = self.failover_loop.failover.ownership.owners.get(Slot(slot))
        is_waiting = slot in self.failover_loop.outcome.waits
        if owner and is_waiting and owner.original in self.mesh.view.alive_devices:
            return owner.original
        planned, _ = self.failover_loop.site_config.planned.get(Slot(slot), ("", 0))
        return owner.device if owner else planned

    def peer_hub_proxy_addresses(self) -> tuple[Address, ...]:
        """Return the hub proxy addresses of neighbours that reach the broker."""
        view = self.mesh.view
        folder = self.agent.device.store.folder
        addresses = (
            (each.address[0], each.address[1] + 1)
            for device, each in view.peers.items()
            if each.has_hub and each.state == "alive" and each.address and not each.is_indirect
            if USES_HUB_PROXY_GOSSIP_KEY not in view.gossip.get(device, {})
        )
        return tuple(addresses) or hub_discovery.saved_hub_proxy_address(folder)

    def record_job_run(self, slot: Slot, note: str) -> None:
        """Ask the lease quorum to record the state of an at-most-once (``strict``) job."""
        self.failover_loop.record_job_run(slot, note)

    async def check_container_may_start(self, slot: Slot, container: str, note: str) -> None:
        """Check that a container may start; raise `RuntimeFailure` if it may not."""
        inspect = self.runtime.container_id_and_pid_file
        await self.failover_loop.check_container_may_start(slot, container, inspect, note)

    def _create_mesh(self) -> Mesh:
        identity = self.agent.device.identity
        callbacks = MeshCallbacks(
            on_change=lambda: self._call_in_loop(self._on_view_change),
            on_messages=lambda messages: self._call_in_loop(self._dispatch, messages),
            send_by_broker=lambda peer, data: self._call_in_loop(self._publish, peer, data),
            on_view=lambda: self.check_sickness(seconds_since_boot()),
            on_error=lambda text: self._call_in_loop(self.agent.emit_event, "failed", "mesh", text),
        )
        return Mesh(
            device=identity.device,
            cipher=PairwiseKeyCipher(identity.mesh, identity.sign),
            callbacks=callbacks,
            address=("", self.settings.mesh_port),
        )

    def _peer_discovery(self) -> PeerDiscovery:
        return PeerDiscovery(
            fleet=self.agent.ledger.fleet,
            device=self.agent.device.identity.device,
            port=self.settings.mesh_port,
            view=lambda: self.mesh.view,
            changed=self._changed,
            hint=self.mesh.add_candidate_address,
            schedule=MdnsSearchSchedule(rng=Random()),  # noqa: S311 - spreads load
        )

    def _call_in_loop(self, callback: Callable[..., object], *arguments: object) -> None:
        with suppress(RuntimeError):  # the loop is closed: shutting down
            self._loop.call_soon_threadsafe(callback, *arguments)

    def _on_view_change(self) -> None:
        """Wake everything that depends on the state of the neighbours."""
        self.failover_loop.wakeup.set()
        self.wakeups.traffic.set()
        self._changed.set()
        for listener in self.view_listeners:
            listener()

    def _on_owner_change(self) -> None:
        """Update the status file and the network routes after a replica's owner has changed."""
        self.status_due.set()
        self.wakeups.traffic.set()

    def _dispatch(self, messages: MessageBatch) -> None:
        """Pass each neighbour's message to its handler, or else to the failover loop."""
        handlers = (self.exchange.handle_message, *self.message_handlers)
        if rest := tuple(e for e in messages if not any(handle(*e) for handle in handlers)):
            self.failover_loop.receive(rest)

    def set_uplink_state(self, *, is_connected: bool, is_passed_on: bool) -> None:
        """Record whether the broker is reachable; ``is_passed_on`` means through a proxy."""
        self.agent.has_uplink = is_connected
        self.mesh.set_hub_connectivity(hub=is_connected, broker=is_connected)
        self._uplink_gossip.publish({USES_HUB_PROXY_GOSSIP_KEY: b"1" if is_passed_on else b""})

    def receive_relayed_datagram(self, datagram: bytes) -> None:
        self.relayed_bytes += len(datagram) + RELAY_OVERHEAD_BYTES
        self.mesh.receive_via_mqtt_broker(datagram)

    def _publish(self, device: str, datagram: bytes) -> None:
        """Queue a datagram to send via the broker; drop it if the queue is full."""
        ledger = self.agent.ledger
        member = ledger.members.get(device)
        if member is None or self._outbox.full():
            return
        to = NodeName(member.member.name)
        me = NodeName(self.agent.device.name)
        topic = topics.mesh(FleetName(ledger.fleet), to, me)
        self._outbox.put_nowait((topic, datagram))

    async def _drain_outbox(self, link: HubConnection) -> None:
        while True:
            topic, datagram = await self._outbox.get()
            if await link.relay_gossip_datagram(topic, datagram):
                self.relayed_bytes += len(datagram) + RELAY_OVERHEAD_BYTES
