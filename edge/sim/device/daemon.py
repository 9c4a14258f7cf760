"""One run of a simulated `edge-node` daemon, built on the real agent and failover code.

Like the real daemon, it has two threads: the gossip (mesh) thread, which responds immediately, and
the main loop, which waits for the disk. The messages and actions of one loop iteration take effect
only after its disk writes are durable.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

from edge import topics
from edge.names import FleetName
from edge.sim import fleet
from edge.sim.device.context import DaemonContext
from edge.sim.device.disk import FAKE_PATH, SimFolder, SimJournal
from edge.sim.device.failover import SimFailoverLoop, SimLeaseFiles
from edge.sim.device.jobs import SimJobRunStore
from edge.sim.device.mesh import MeshCallbacks, SimMesh
from edge.sim.device.reconciler import SimReconciler
from edge.sim.device.replication import SimDriver
from edge.sim.device.uplink import SimUplink
from edge.trust import Ledger
from node.desired.agent import Agent
from node.device.device import Device
from node.device.identity import Identity
from node.device.wallclock import ClockJumpDetector
from node.failover.loop import FailoverLoop
from node.failover.state_store import FailoverStore
from node.replication import triggers
from node.replication.coordinator import DataCoordinator
from node.uplink.neighbours.exchange import DocumentSync

MAIN_LOOP_WAKE_DELAY = 0.002
"""Seconds from waking the simulated daemon until its main loop runs."""
STATUS_REPORT_DELAY = 0.02
STATUS_REPORT_INTERVAL = 600.0
FSYNC_SECONDS = (0.002, 0.03)
"""Minimum and maximum seconds for a durable write on a good SD card."""
SLOW_FSYNC_SECONDS = (0.1, 1.5)
"""Minimum and maximum seconds for a durable write while the SD card collects garbage."""
SLOW_FSYNC_CHANCE = 0.03
FULL_DISK_RETRY_INTERVAL = 10.0
"""Seconds before a write to a full disk is retried."""


@dataclass(slots=True, kw_only=True)
class SimDaemon:
    """The daemon's in-memory state, which is lost when its process ends."""

    context: DaemonContext
    rng: Random = field(init=False)
    agent: Agent = field(init=False)
    mesh: SimMesh = field(init=False)
    site: SimFailoverLoop = field(init=False)
    reconciler: SimReconciler = field(init=False)
    uplink: SimUplink = field(init=False)
    exchange: DocumentSync = field(init=False)
    wall: ClockJumpDetector = field(init=False)
    driver: SimDriver | None = None
    frozen_until: float = 0.0
    busy_until: float = 0.0
    is_ended: bool = False
    _is_due: bool = False
    _wake_at: float = float("inf")
    _is_reporting: bool = False

    def __post_init__(self) -> None:
        """Start the simulated daemon: load its stored state and run its main loop once."""
        context = self.context
        self.wall = ClockJumpDetector(context.wall() - self.now)
        self.rng = context.kernel.seeded_rng(f"daemon {context.instance}")
        self.agent = self._read_disk()
        self.mesh = self._make_mesh()
        self.site = self._make_site()
        self.reconciler = self._make_reconciler()
        self.uplink = SimUplink(
            context=context, agent=self.agent, receive=self._receive, on_connection=self._on_connect
        )
        self.exchange = DocumentSync(
            agent=self.agent,
            mesh=self.mesh,
            rng=context.kernel.seeded_rng(f"exchange {context.instance}"),
            clock=lambda: self.now,
            call_later=self.call_later,
            on_bundle=self._accept_document,
        )
        self._run_pass()
        context.broker.join(self.uplink.session)
        self.call_later(FULL_DISK_RETRY_INTERVAL, self._catch_up)
        self.call_later(STATUS_REPORT_INTERVAL, self._report_periodically)

    def terminate(self) -> None:
        """End the process, as after a crash or power loss."""
        self.is_ended = self.mesh.is_ended = True
        self.context.broker.drop_client(self.uplink.session)
        self.context.disk.simulate_power_loss()

    def freeze(self, until: float) -> None:
        """Pause the daemon until ``until``, as SIGSTOP, CPU load or suspend would."""
        self.frozen_until = max(self.frozen_until, until)
        self.mesh.frozen_until = self.frozen_until

    def wake(self) -> None:
        """Schedule one iteration of the daemon's main loop."""
        if not self._is_due:
            self._is_due = True
            self.call_later(MAIN_LOOP_WAKE_DELAY, self._run_pass)

    def call_later(self, seconds: float, action: Callable[[], None]) -> None:
        """Run ``action`` after ``seconds``, if this process is still alive then."""
        kernel = self.context.kernel

        def run_when_ready() -> None:
            ready_at = max(self.frozen_until, self.busy_until)
            if self.is_ended or ready_at == float("inf"):
                return
            if kernel.now < ready_at:
                kernel.at(ready_at, run_when_ready)
            else:
                action()

        kernel.after(seconds, run_when_ready)

    def hand_over_replicas(self) -> None:
        """Hand replicas over to other devices, as before a shutdown."""
        self.site.leave()
        self.wake()

    def load_driver(self) -> SimDriver:
        """Return the replication driver, and make its coordinator part of the failover loop."""
        if self.driver is None:
            rng = self.context.kernel.seeded_rng(f"replication {self.context.instance}")
            self.driver = SimDriver(
                context=self.context,
                rng=rng,
                later=self.call_later,
                wake=self.wake,
                is_alive=lambda: not self.is_ended,
                on_volumes_changed=self.schedule_status_report,
            )
            self.site.data = self.driver.coordinator = DataCoordinator(
                loop=self.site,
                driver=self.driver,
                rng=rng,
                has_hub=lambda: self.uplink.session.is_up,
                report_every=STATUS_REPORT_INTERVAL,
            )
        return self.driver

    def _load_driver_if_needed(self, loop: FailoverLoop) -> None:
        if triggers.is_needed(self.agent.ledger) or loop.store.has_replication():
            self.load_driver()

    def schedule_status_report(self) -> None:
        """Schedule a status report to the hub."""
        if not self._is_reporting:
            self._is_reporting = True
            self.call_later(STATUS_REPORT_DELAY, self._report)

    @property
    def now(self) -> float:
        """Return the machine's CLOCK_BOOTTIME."""
        return self.context.kernel.now - self.context.booted_at

    def _run_pass(self) -> None:
        """Run one main loop iteration: decide, write to disk, and only then act."""
        self._is_due = False
        self.mesh.defer_membership_calls()
        self._schedule_wake(min(self.site.step(), self.site.next_lease_deadline()))
        self._after_fsync(self._act)

    def _act(self) -> None:
        self._commit()
        before = self.reconciler.statuses
        self._schedule_wake(self.reconciler.reconcile())
        if self.reconciler.statuses != before:
            self.schedule_status_report()
            self.wake()

    def _after_fsync(self, action: Callable[[], None]) -> None:
        if not self.context.disk.unsynced:
            action()
            return
        is_slow = self.rng.random() < SLOW_FSYNC_CHANCE
        duration = self.rng.uniform(*(SLOW_FSYNC_SECONDS if is_slow else FSYNC_SECONDS))
        self.busy_until = self.context.kernel.now + duration
        self.call_later(duration, action)

    def _schedule_wake(self, wake_at: float) -> None:
        at = wake_at + self.context.booted_at
        if self._wake_at <= self.context.kernel.now or at < self._wake_at - 1e-3:
            self._wake_at = at
            self.call_later(max(0.0, at - self.context.kernel.now), lambda: self._on_timer(at))

    def _on_timer(self, at: float) -> None:
        if self._wake_at == at:
            self._wake_at = float("inf")
            self.wake()

    def _receive(self, topic: str, payload: bytes, is_retained: bool) -> None:  # noqa: ARG002
        if "/mesh/" in topic:
            self.mesh.receive(payload, None)
        elif topic != topics.reads(FleetName(fleet.FLEET_NAME)):
            self.call_later(0.0, lambda: self._accept_document(payload))

    def _accept_document(self, payload: bytes) -> None:
        newest = self.agent.journal.last_seq
        is_new = self.agent.receive(payload)
        if is_new:
            self.busy_until = self.context.kernel.now + self.rng.uniform(*FSYNC_SECONDS)
            self.wake()
        if is_new or self.agent.journal.last_seq > newest:
            self.schedule_status_report()

    def _on_connect(self, is_up: bool) -> None:
        def update() -> None:
            self.mesh.set_links(is_up=is_up)
            if is_up:
                self.uplink.publish_status("online")
                self.schedule_status_report()

        self.call_later(0.0, update)

    def _catch_up(self) -> None:
        self.agent.handle_clock_jump()
        self.exchange.start_sync_if_due(has_hub=self.uplink.session.is_up)
        if self.agent.retry_after_store_error():
            self.wake()
            self.context.broker.reconnect(self.uplink.session)
        self.call_later(FULL_DISK_RETRY_INTERVAL, self._catch_up)

    def _report_periodically(self) -> None:
        self.schedule_status_report()
        self.call_later(STATUS_REPORT_INTERVAL, self._report_periodically)

    def _report(self) -> None:
        self._is_reporting = False
        data = self.driver.coordinator.statuses() if self.driver else ()
        if not self.uplink.report(self.reconciler.statuses, self.site.neighbour_statuses(), data):
            self.call_later(FULL_DISK_RETRY_INTERVAL, self.schedule_status_report)

    def _forward(self, device: str, datagram: bytes) -> None:
        self.uplink.relay_gossip_datagram(device, datagram)

    def _on_message(self, device: str, body: bytes) -> None:
        def handle() -> None:
            if self.exchange.handle_message(device, body):
                return
            self.mesh.defer_membership_calls()
            self.site.receive([(device, body)])
            self._after_fsync(self._commit)
            if self.site.wakeup.is_set():
                self.site.wakeup.clear()
                self.wake()

        self.call_later(0.0, handle)

    def _commit(self) -> None:
        self.context.disk.fsync()
        self.mesh.run_deferred_membership_calls()

    def _read_disk(self) -> Agent:
        context = self.context
        ledger = Ledger(fleet=fleet.FLEET_NAME, anchor=fleet.root_fingerprint(), me=context.spec.id)
        context.disk.load(ledger)
        machine = context.spec
        sign = machine.signing_key
        seal = machine.secret_decryption_key
        identity = Identity(sign=sign, seal=seal, public=machine.keys, tls=b"", mesh=b"")
        device = Device(identity=identity, store=context.disk, ledger=ledger, clock=context.wall)
        return Agent(
            device=device,
            journal=SimJournal(context.on_event),
            facts=machine.facts,
            detect_clock_jump=lambda: self.wall.detect_jump(context.wall(), self.now),
        )

    def _make_mesh(self) -> SimMesh:
        context = self.context
        return SimMesh(
            device=context.spec.id,
            kernel=context.kernel,
            rng=context.kernel.seeded_rng(f"mesh {context.instance}"),
            callbacks=MeshCallbacks(
                on_change=self.wake,
                on_message=self._on_message,
                send=context.send,
                send_by_broker=self._forward,
            ),
            booted_at=context.booted_at,
            sequence=max(0, int(context.wall() * 1000)),
        )

    def _make_site(self) -> SimFailoverLoop:
        context = self.context
        return SimFailoverLoop(
            agent=self.agent,
            mesh=self.mesh,
            leases=SimLeaseFiles(context.ram, context.containers, context.booted_at),
            store=FailoverStore(
                context.disk.state, SimFolder(context.ram.files.get, context.ram.files.__setitem__)
            ),
            port=fleet.MESH_PORT,
            clock=lambda: self.now,
            on_desired_change=lambda: None,
            request_report=self.schedule_status_report,
            on_owner_change=lambda: None,
            wakeup=asyncio.Event(),
            load_data_rules=self._load_driver_if_needed,
            containers=context.containers,
            booted_at=context.booted_at,
        )

    def _make_reconciler(self) -> SimReconciler:
        return SimReconciler(
            agent=self.agent,
            site=self.site,
            runtime=self.context.containers,
            later=self.call_later,
            wake=self.wake,
            runs=SimJobRunStore(
                folder=FAKE_PATH,
                node=self.context.spec.name,
                outputs_folder="",
                wall=self.context.wall,
                floor=lambda: self.agent.ledger.floor,
                clock=lambda: self.now,
                emit_event=self.agent.emit_event,
                wake_reconciler=self.wake,
                record_note=self.site.record_job_run,
                disk=self.context.disk,
            ),
        )
