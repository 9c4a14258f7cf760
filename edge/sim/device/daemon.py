"""One run of a simulated `edge-node` daemon, built on the real agent and failover code.

Like the real daemon, it has two threads: the mesh, which responds immediately, and the
main loop, which waits for the disk. Messages and actions of a loop pass take effect
only after its writes are durable.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

from edge import topics
from edge.names import FleetName
from edge.sim import fleet
from edge.sim.device.disk import NOWHERE, Log
from edge.sim.device.jobs import SimRuns
from edge.sim.device.mesh import Ears, SimMesh
from edge.sim.device.place import Place
from edge.sim.device.site import LeaseFiles, SimMemory, SimSite
from edge.sim.device.uplink import Uplink
from edge.sim.device.work import Work
from edge.trust import Ledger
from node.desired.agent import Agent
from node.device.device import Device
from node.device.identity import Identity
from node.device.wallclock import WallClock
from node.uplink.neighbours.exchange import Exchange

TURN_AFTER = 0.002
"""Seconds from a wake-up to the next pass of the main loop."""
REPORT_AFTER = 0.02
REPORT_AGAIN = 600.0
FSYNC = (0.002, 0.03)
"""Range for a durable write on a good SD card."""
SLOW_FSYNC = (0.1, 1.5)
"""Range for a durable write while the card collects garbage."""
SLOW_SHARE = 0.03
CATCH_UP_EVERY = 10.0
"""Seconds before a write to a full disk is retried."""


@dataclass(slots=True, kw_only=True)
class Daemon:
    """The daemon's in-memory state, which is lost when its process ends."""

    place: Place
    rng: Random = field(init=False)
    agent: Agent = field(init=False)
    mesh: SimMesh = field(init=False)
    site: SimSite = field(init=False)
    work: Work = field(init=False)
    uplink: Uplink = field(init=False)
    exchange: Exchange = field(init=False)
    wall: WallClock = field(init=False)
    frozen_until: float = 0.0
    busy_until: float = 0.0
    is_ended: bool = False
    _is_due: bool = False
    _wake_at: float = float("inf")
    _is_reporting: bool = False

    def __post_init__(self) -> None:
        """Start like `node.daemon`: load the disk and run the first pass."""
        context = self.place
        self.wall = WallClock(context.wall() - self.now)
        self.rng = context.kernel.random(f"daemon {context.names}")
        self.agent = self._read_disk()
        self.mesh = self._make_mesh()
        self.site = self._make_site()
        self.work = self._make_reconciler()
        self.uplink = Uplink(
            place=context,
            agent=self.agent,
            receive=self._receive,
            changed=self._on_connection,
        )
        self.exchange = Exchange(
            agent=self.agent,
            mesh=self.mesh,
            rng=context.kernel.random(f"exchange {context.names}"),
            clock=lambda: self.now,
            later=self.later,
            learn=self._accept_document,
        )
        self._run_pass()
        context.broker.join(self.uplink.session)
        self.later(CATCH_UP_EVERY, self._catch_up)
        self.later(REPORT_AGAIN, self._report_periodically)

    def end(self) -> None:
        """End the process, as after a crash or power loss."""
        self.is_ended = self.mesh.is_ended = True
        self.place.broker.leave(self.uplink.session)
        self.place.disk.power_cut()

    def freeze(self, until: float) -> None:
        """Suspend the process until then, as by SIGSTOP, CPU load or sleep."""
        self.frozen_until = max(self.frozen_until, until)
        self.mesh.frozen_until = self.frozen_until

    def look(self) -> None:
        """Schedule a pass of the main loop."""
        if not self._is_due:
            self._is_due = True
            self.later(TURN_AFTER, self._run_pass)

    def later(self, seconds: float, action: Callable[[], None]) -> None:
        """Run ``action`` after ``seconds``, if this process is still alive then."""
        kernel = self.place.kernel

        def run_when_ready() -> None:
            ready_at = max(self.frozen_until, self.busy_until)
            if self.is_ended or ready_at == float("inf"):
                return
            if kernel.now < ready_at:
                kernel.at(ready_at, run_when_ready)
            else:
                action()

        kernel.after(seconds, run_when_ready)

    def leave(self) -> None:
        """Hand replicas over to other devices, as before a shutdown."""
        self.site.leave()
        self.look()

    def report_soon(self) -> None:
        """Schedule a status report to the hub."""
        if not self._is_reporting:
            self._is_reporting = True
            self.later(REPORT_AFTER, self._report)

    @property
    def now(self) -> float:
        """Return the machine's CLOCK_BOOTTIME."""
        return self.place.kernel.now - self.place.booted_at

    def _run_pass(self) -> None:
        """Make decisions, and act on them once they are on disk."""
        self._is_due = False
        self.mesh.hold()
        self._schedule_wake(min(self.site.turn(), self.site.renew_at()))
        self._after_fsync(self._act)

    def _act(self) -> None:
        self._commit()
        before = self.work.statuses
        self._schedule_wake(self.work.turn())
        if self.work.statuses != before:
            self.report_soon()
            self.look()

    def _after_fsync(self, action: Callable[[], None]) -> None:
        if not self.place.disk.wet:
            action()
            return
        is_slow = self.rng.random() < SLOW_SHARE
        duration = self.rng.uniform(*(SLOW_FSYNC if is_slow else FSYNC))
        self.busy_until = self.place.kernel.now + duration
        self.later(duration, action)

    def _schedule_wake(self, wake_at: float) -> None:
        at = wake_at + self.place.booted_at
        if self._wake_at <= self.place.kernel.now or at < self._wake_at - 1e-3:
            self._wake_at = at
            self.later(max(0.0, at - self.place.kernel.now), lambda: self._on_timer(at))

    def _on_timer(self, at: float) -> None:
        if self._wake_at == at:
            self._wake_at = float("inf")
            self.look()

    def _receive(self, topic: str, payload: bytes, is_retained: bool) -> None:  # noqa: ARG002
        if "/mesh/" in topic:
            self.mesh.receive(payload, None)
        elif topic != topics.reads(FleetName(fleet.FLEET)):
            self.later(0.0, lambda: self._accept_document(payload))

    def _accept_document(self, payload: bytes) -> None:
        newest = self.agent.journal.newest
        is_new = self.agent.receive(payload)
        if is_new:
            self.busy_until = self.place.kernel.now + self.rng.uniform(*FSYNC)
            self.look()
        if is_new or self.agent.journal.newest > newest:
            self.report_soon()

    def _on_connection(self, is_up: bool) -> None:
        def update() -> None:
            self.mesh.set_links(is_up=is_up)
            if is_up:
                self.uplink.say("online")
                self.report_soon()

        self.later(0.0, update)

    def _catch_up(self) -> None:
        self.agent.look_at_clock()
        self.exchange.look(has_hub=self.uplink.session.is_up)
        if self.agent.can_catch_up():
            self.look()
            self.place.broker.reconnect(self.uplink.session)
        self.later(CATCH_UP_EVERY, self._catch_up)

    def _report_periodically(self) -> None:
        self.report_soon()
        self.later(REPORT_AGAIN, self._report_periodically)

    def _report(self) -> None:
        self._is_reporting = False
        if not self.uplink.report(self.work.statuses, self.site.neighbours()):
            self.later(CATCH_UP_EVERY, self.report_soon)

    def _forward(self, device: str, datagram: bytes) -> None:
        self.uplink.pass_on(device, datagram)

    def _on_message(self, device: str, body: bytes) -> None:
        def handle() -> None:
            if self.exchange.take(device, body):
                return
            self.mesh.hold()
            self.site.take_mail([(device, body)])
            self._after_fsync(self._commit)
            if self.site.woken.is_set():
                self.site.woken.clear()
                self.look()

        self.later(0.0, handle)

    def _commit(self) -> None:
        self.place.disk.settle()
        self.mesh.release()

    def _read_disk(self) -> Agent:
        context = self.place
        ledger = Ledger(fleet=fleet.FLEET, anchor=fleet.anchor(), me=context.machine.id)
        context.disk.load(ledger)
        machine = context.machine
        identity = Identity(
            sign=machine.sign,
            seal=machine.seal,
            public=machine.keys,
            tls=b"",
            mesh=b"",
        )
        device = Device(
            identity=identity, store=context.disk, ledger=ledger, clock=context.wall
        )
        return Agent(
            device=device,
            journal=Log(context.told),
            facts=machine.facts,
            clock_set_by=lambda: self.wall.set_by(context.wall(), self.now),
        )

    def _make_mesh(self) -> SimMesh:
        context = self.place
        return SimMesh(
            device=context.machine.id,
            kernel=context.kernel,
            rng=context.kernel.random(f"mesh {context.names}"),
            ears=Ears(
                changed=self.look,
                mail=self._on_message,
                send=context.send,
                send_by_broker=self._forward,
            ),
            booted_at=context.booted_at,
            sequence=max(0, int(context.wall() * 1000)),
        )

    def _make_site(self) -> SimSite:
        context = self.place
        return SimSite(
            agent=self.agent,
            mesh=self.mesh,
            leases=LeaseFiles(context.ram, context.containers, context.booted_at),
            memory=SimMemory(context.disk, context.ram),
            port=fleet.PORT,
            clock=lambda: self.now,
            bell=lambda: None,
            told=self.report_soon,
            learned=lambda: None,
            woken=asyncio.Event(),
            containers=context.containers,
            booted_at=context.booted_at,
        )

    def _make_reconciler(self) -> Work:
        return Work(
            agent=self.agent,
            site=self.site,
            box=self.place.containers,
            later=self.later,
            look=self.look,
            runs=SimRuns(
                folder=NOWHERE,
                node=self.place.machine.name,
                handed="",
                wall=self.place.wall,
                floor=lambda: self.agent.ledger.floor,
                clock=lambda: self.now,
                tell=self.agent.tell,
                woken=self.look,
                write_down=self.site.write_down,
                disk=self.place.disk,
            ),
        )
