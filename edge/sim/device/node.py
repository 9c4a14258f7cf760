"""A simulated device: its power, sleep, disk, clock and daemon.

The decisions are made by the real agent, reconcile planner, failover loop and mesh
membership.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

from edge.sim import fleet
from edge.sim.broker import Broker
from edge.sim.device.daemon import Daemon
from edge.sim.device.disk import Content, Disk
from edge.sim.device.place import Place
from edge.sim.device.runtime import Containers, Interval
from edge.sim.device.site import Ram
from edge.sim.fleet import Machine
from edge.sim.kernel import Kernel, Line, Trace
from edge.sim.network import Network
from edge.trust import Accepted, Ledger, judge
from netmesh.view import Address
from node.containers.container_spec import Host
from node.containers.logs.log_config import Folders
from node.device.journal import Event

UP_AT = 5.0
"""CLOCK_BOOTTIME in seconds at which the daemon starts after a boot."""
SHOWN = frozenset(
    {
        "alive", "brake", "clock", "damaged", "dead", "failed", "homeless", "kept",
        "leaving", "moved", "refused", "run", "takeover", "yielded",
    }
)  # fmt: skip
"""The kinds of device events that appear in the timeline."""


@dataclass(slots=True, kw_only=True)
class Around:
    """The parts of a simulation that all devices share."""

    kernel: Kernel
    network: Network
    broker: Broker
    trace: Trace
    record: list[Interval]
    names: dict[str, str]
    """Device id → name."""
    failures: float = 0.0
    """The fraction of job runs that fail."""
    at: dict[Address, "Node"] = field(default_factory=dict)
    """Network address → device."""


@dataclass(slots=True, kw_only=True)
class Node:
    """A simulated device, which may be on, off or asleep."""

    machine: Machine
    around: Around
    disk: Disk = field(init=False)
    containers: Containers = field(init=False)
    ram: Ram = field(default_factory=Ram)
    daemon: Daemon | None = None
    address: str = ""
    booted_at: float = 0.0
    clock_offset: float = 0.0
    """Seconds by which the wall clock is ahead of the simulation's."""
    is_on: bool = False
    is_asleep: bool = False
    wakes_at: float = 0.0
    backups: list[Content] = field(default_factory=list)
    starts: int = 0
    restored: int = 0
    """How often the disk was restored from an old backup."""
    checked: Callable[["Node"], None] = lambda _: None
    """Called after each start of the daemon."""

    def __post_init__(self) -> None:
        """Create the device, enrolled and powered off."""
        name, shared = self.machine.name, self.around
        self.disk = Disk(shared.kernel.random(f"disk {name}"))
        self._enrol()
        architecture = self.machine.facts.architecture
        self.containers = Containers(
            host=Host(
                fleet=fleet.FLEET,
                node=name,
                architecture=architecture,
                secrets="/run",
                logs=Folders("/var", "/run"),
            ),
            kernel=shared.kernel,
            trace=shared.trace,
            rng=shared.kernel.random(f"containers {name}"),
            told=self._wake_daemon,
            record=shared.record,
            failures=shared.failures,
        )
        self.move(self.machine.address)

    @property
    def name(self) -> str:
        return self.machine.name

    def boot(self) -> None:
        """Power the device on."""
        if self.is_on:
            return
        self.is_on = True
        self.booted_at = self.around.kernel.now - UP_AT
        self.ram = Ram()
        self.containers.guard()
        self.say("boot", "boots")
        self.start()

    def kill(self) -> None:
        """Cut the device's power."""
        if not self.is_on:
            return
        self.say("kill", "loses power")
        self.is_on = self.is_asleep = False
        self.end()
        self.containers.power_cut()

    def start(self) -> None:
        if not self.is_on or self.daemon is not None:
            return
        self.starts += 1
        self.daemon = Daemon(place=self._daemon_context())
        if self.is_asleep:
            self.daemon.freeze(self.wakes_at)
        self.checked(self)

    def end(self) -> None:
        if self.daemon is not None:
            self.daemon.end()
            self.daemon = None

    def sleep(self, until: float) -> None:
        """Suspend the whole machine."""
        if self.is_on and not self.is_asleep:
            self.say("suspend", "suspends")
            self.is_asleep, self.wakes_at = True, until
            self.containers.sleep()
            self.freeze(until)

    def wake(self) -> None:
        """Resume from suspend."""
        if self.is_asleep:
            self.say("resume", "resumes")
            self.is_asleep = False
            self.containers.wake()

    def freeze(self, until: float) -> None:
        """Pause the daemon. Its containers keep running."""
        if self.daemon is not None:
            self.daemon.freeze(until)

    def move(self, address: str) -> None:
        """Give the device a new IP address, as a DHCP server might."""
        by_address = self.around.at
        by_address.pop((self.address, fleet.PORT), None)
        self.address = address
        by_address[(address, fleet.PORT)] = self
        if self.daemon is not None:
            self.daemon.report_soon()

    def receive(self, datagram: bytes, source: Address) -> None:
        """Deliver a datagram to the daemon, if it is running."""
        if self.daemon is not None and not self.is_asleep:
            self.daemon.mesh.receive(datagram, source)

    def wall(self) -> float:
        """Return the device's wall clock time."""
        return max(0.0, fleet.EPOCH + self.around.kernel.now + self.clock_offset)

    def say(self, kind: str, text: str, slot: str = "") -> None:
        """Add a line to the timeline."""
        now = self.around.kernel.now
        line = Line(at=now, kind=kind, node=self.name, text=text, slot=slot)
        self.around.trace.add(line)

    def _wake_daemon(self) -> None:
        if self.daemon is not None:
            self.daemon.look()

    def _send(self, datagram: bytes, address: Address) -> None:
        shared = self.around
        target = shared.at.get(address)
        if target is None:
            return
        latency = shared.network.datagram(self.name, target.name, len(datagram))
        if latency is not None:
            source = (self.address, fleet.PORT)
            shared.kernel.after(latency, lambda: target.receive(datagram, source))

    def _on_event(self, event: Event) -> None:
        if event.kind in SHOWN:
            slot = event.subject if "/" in event.subject else ""
            text = event.text if slot else f"{event.subject}: {event.text}"
            self.say(event.kind, text, slot)

    def _daemon_context(self) -> Place:
        shared = self.around
        return Place(
            machine=self.machine,
            kernel=shared.kernel,
            broker=shared.broker,
            disk=self.disk,
            ram=self.ram,
            containers=self.containers,
            booted_at=self.booted_at,
            wall=self.wall,
            address=lambda: self.address,
            told=self._on_event,
            send=self._send,
            name_of=lambda device: shared.names.get(device, ""),
            names=f"{self.name} {self.starts}",
        )

    def _enrol(self) -> None:
        """Write the documents of an enrolled device to the disk."""
        site = self.machine.site
        ledger = Ledger(fleet=fleet.FLEET, anchor=fleet.anchor(), me=self.machine.id)
        member = fleet.member(self.name, site)[1]
        for data in (fleet.trust(), fleet.voucher(site), member):
            verdict = judge(data, ledger, fleet.EPOCH)
            assert isinstance(verdict, Accepted), verdict  # noqa: S101 - made here
            ledger.record(verdict)
            self.disk.keep([verdict], ledger)
