"""One run of a simulated `edge-node` daemon, built on the real agent and failover code.

Like the real daemon, it has two threads: the gossip (mesh) thread, which responds immediately, and
the main thread, which waits for the disk.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field

from edge import topics
from edge.model import ReplicaStatus
from edge.names import FleetName
from edge.sim import fleet
from edge.sim.device.context import DaemonContext
from edge.sim.device.disk import FAKE_PATH, SimFolder, SimJournal
from edge.sim.device.failover import SimFailoverLoop, SimLeaseFiles
from edge.sim.device.jobs import SimJobRunStore
from edge.sim.device.main_thread import SimMainThread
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
from node.reconcile.core import ReconcilerCore
from node.reconcile.probe_tracker import ProbeTracker
from node.reconcile.secret_rotator import SecretRotator
from node.replication import triggers
from node.replication.coordinator import DataCoordinator
from node.settings import Settings
from node.uplink.neighbours.exchange import DocumentSync

STATUS_REPORT_DELAY = 0.02
STATUS_REPORT_INTERVAL = 600.0
FULL_DISK_RETRY_INTERVAL = 10.0
"""Seconds before a write to a full disk is retried."""


@dataclass(slots=True, kw_only=True)
class SimDaemon:
    """The daemon's in-memory state, which is lost when its process ends."""

    context: DaemonContext
    thread: SimMainThread = field(init=False)
    agent: Agent = field(init=False)
    mesh: SimMesh = field(init=False)
    site: SimFailoverLoop = field(init=False)
    reconciler: SimReconciler = field(init=False)
    uplink: SimUplink = field(init=False)
    exchange: DocumentSync = field(init=False)
    wall: ClockJumpDetector = field(init=False)
    driver: SimDriver | None = None
    frozen_until: float = 0.0
    is_ended: bool = False
    _is_reporting: bool = False

    def __post_init__(self) -> None:
        """Start the simulated daemon: load its stored state and run its main loop once."""
        context = self.context
        self.wall = ClockJumpDetector(context.wall() - self.now)
        rng = context.kernel.seeded_rng(f"daemon {context.instance}")
        self.agent = self._read_disk()
        self.mesh = self._make_mesh()
        self.thread = SimMainThread(self.mesh, context.disk, rng)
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
        self.thread.run_when_ready(self._start_loops)
        context.broker.join(self.uplink.session)
        self.call_later(FULL_DISK_RETRY_INTERVAL, self._catch_up)
        self.call_later(STATUS_REPORT_INTERVAL, self._report_periodically)

    def terminate(self) -> None:
        """End the process, as after a crash or power loss."""
        self.is_ended = self.mesh.is_ended = True
        self.context.broker.drop_client(self.uplink.session)
        self.context.disk.simulate_power_loss()
        self.thread.cancel_tasks()

    def freeze(self, until: float) -> None:
        """Pause the daemon until ``until``, as SIGSTOP, CPU load or suspend would."""
        self.frozen_until = max(self.frozen_until, until)
        self.mesh.frozen_until = self.frozen_until

    def wake(self) -> None:
        """Wake the failover loop and the reconciler, as a new document does."""
        self.site.wakeup.set()
        self.reconciler.wake()

    def call_later(self, seconds: float, action: Callable[[], None]) -> None:
        """Run ``action`` after ``seconds``, if this process is still alive then."""
        self.thread.after(seconds, action)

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
                wake=self.site.wakeup.set,
                is_alive=lambda: not self.is_ended,
                on_volumes_changed=self._on_volumes_changed,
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

    def statuses(self) -> tuple[ReplicaStatus, ...]:
        """Return the replicas' statuses as they are reported."""
        core = self.reconciler.core
        statuses = core.secrets.annotate(self.site.permits.annotate(core.statuses))
        if self.driver:
            statuses = self.driver.coordinator.annotate(statuses)
        return (*statuses, *self.agent.intake.rejected_statuses(statuses))

    @property
    def now(self) -> float:
        """Return the machine's CLOCK_BOOTTIME."""
        return self.context.kernel.now - self.context.booted_at

    def _start_loops(self) -> None:
        self.site.step()  # the first failover decision comes before anything runs
        self.thread.spawn(self.site.run)
        self.reconciler.wake()

    def _on_view_change(self) -> None:
        self.site.wakeup.set()

    def _request_replan(self) -> None:
        self.reconciler.wake()

    def _on_volumes_changed(self) -> None:
        self.schedule_status_report()
        self.reconciler.wake()

    def _receive(self, topic: str, payload: bytes, is_retained: bool) -> None:  # noqa: ARG002
        if "/mesh/" in topic:
            self.mesh.receive(payload, None)
        elif topic != topics.reads(FleetName(fleet.FLEET_NAME)):
            self.call_later(0.0, lambda: self._accept_document(payload))

    def _accept_document(self, payload: bytes) -> None:
        newest = self.agent.journal.last_seq
        is_new = self.agent.receive(payload)
        if is_new:
            self.thread.wait_for_disk()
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
        if not self.uplink.report(self.statuses(), self.site.neighbour_statuses(), data):
            self.call_later(FULL_DISK_RETRY_INTERVAL, self.schedule_status_report)

    def _forward(self, device: str, datagram: bytes) -> None:
        self.uplink.relay_gossip_datagram(device, datagram)

    def _on_message(self, device: str, body: bytes) -> None:
        def handle() -> None:
            if not self.exchange.handle_message(device, body):
                self.site.receive([(device, body)])

        self.call_later(0.0, handle)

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
                on_change=self._on_view_change,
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
            on_desired_change=self._request_replan,
            request_report=self.schedule_status_report,
            on_owner_change=lambda: None,
            wakeup=asyncio.Event(),
            load_data_rules=self._load_driver_if_needed,
            process_started_at=lambda pid: (
                context.containers.find_run(pid).began_at - context.booted_at
            ),
        )

    def _make_reconciler(self) -> SimReconciler:
        runtime = self.context.containers
        rotator = SecretRotator(agent=self.agent, host=runtime.host)
        rotator.load()
        core = ReconcilerCore(
            agent=self.agent,
            host=runtime.host,
            secrets=rotator,
            probes=ProbeTracker(self.agent),
            set_storage_limits=lambda _: {},
            resync_every=Settings().resync_every,
            request_replan=self._request_replan,
            request_report=self.schedule_status_report,
            runs=SimJobRunStore(
                folder=FAKE_PATH,
                node=self.context.spec.name,
                outputs_folder="",
                wall=self.context.wall,
                floor=lambda: self.agent.ledger.floor,
                clock=lambda: self.now,
                emit_event=self.agent.emit_event,
                wake_reconciler=self._request_replan,
                record_note=self.site.record_job_run,
                disk=self.context.disk,
            ),
        )
        return SimReconciler(core=core, site=self.site, runtime=runtime, thread=self.thread)
