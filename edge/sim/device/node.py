"""A simulated device: its power, sleep, disk, clock and daemon.

The decisions are made by the real agent, reconcile planner, failover loop and mesh
membership.
"""

from collections.abc import Callable
from copy import deepcopy
from dataclasses import dataclass, field

from edge.names import deployment_of
from edge.placement import data_moves
from edge.sim import fleet
from edge.sim.broker import SimBroker
from edge.sim.device.context import DaemonContext
from edge.sim.device.daemon import SimDaemon
from edge.sim.device.disk import DiskContent, SimDisk
from edge.sim.device.failover import SimTmpfs
from edge.sim.device.oracle import DataOracle, SiteVolume
from edge.sim.device.replication import SimDriver
from edge.sim.device.runtime import ContainerRun, SavedContainers, SimRuntime
from edge.sim.device.volumes import SimFiles, SimStorage, SimVolume
from edge.sim.event_loop import SimEventLoop, SimTrace, TraceEntry
from edge.sim.fleet import DeviceSpec
from edge.sim.network import SimNetwork
from edge.trust import Accepted, Ledger, judge
from netmesh.view import Address
from node.containers.container_spec import HostSettings
from node.containers.log_config import LogLocations
from node.device.journal import Event

DAEMON_START_UPTIME = 5.0
"""CLOCK_BOOTTIME in seconds at which the daemon starts after a boot."""
WRITE_INTERVAL = 0.25
"""Seconds between the rows that a container with data writes."""
TIMELINE_EVENT_KINDS = frozenset(
    {
        "alive", "brake", "clock", "damaged", "dead", "failed", "homeless", "kept",
        "leaving", "moved", "refused", "replication", "run", "takeover", "yielded",
    }
)  # fmt: skip
"""The kinds of device events that appear in the timeline."""


@dataclass(slots=True, kw_only=True, repr=False)
class SimEnvironment:
    """The parts of a simulation that all devices share."""

    kernel: SimEventLoop
    network: SimNetwork
    broker: SimBroker
    trace: SimTrace
    container_runs: list[ContainerRun]
    names: dict[str, str]
    """The name of each device, by device ID."""
    oracle: DataOracle
    check_start: Callable[[ContainerRun], None]
    """Called before a container's first write."""
    job_failure_rate: float = 0.0
    """The fraction of job runs that fail."""
    by_address: dict[Address, "SimDevice"] = field(default_factory=dict)
    """The device at each network address."""


@dataclass(slots=True, kw_only=True, repr=False)
class SimDevice:
    """A simulated device, which may be on, off or asleep."""

    spec: DeviceSpec
    environment: SimEnvironment
    disk: SimDisk = field(init=False)
    containers: SimRuntime = field(init=False)
    ram: SimTmpfs = field(default_factory=SimTmpfs)
    daemon: SimDaemon | None = None
    address: str = ""
    booted_at: float = 0.0
    clock_offset: float = 0.0
    """Seconds by which the wall clock is ahead of the simulation's."""
    is_on: bool = False
    is_asleep: bool = False
    wakes_at: float = 0.0
    backups: list[DiskContent] = field(default_factory=list)
    disk_image: tuple[DiskContent, SimStorage, SavedContainers] | None = None
    """The whole disk as last saved. `backups` have only the state folder."""
    starts: int = 0
    on_start: Callable[["SimDevice"], None] = lambda _: None
    """Called after each start of the daemon."""

    def __post_init__(self) -> None:
        """Create the device, enrolled and powered off."""
        name = self.spec.name
        shared = self.environment
        self.disk = SimDisk(shared.kernel.seeded_rng(f"disk {name}"))
        self._enrol()
        self.containers = SimRuntime(
            host=HostSettings(
                fleet=fleet.FLEET_NAME,
                node=name,
                architecture=self.spec.facts.architecture,
                secrets="/run",
                logs=LogLocations("/var", "/run"),
            ),
            kernel=shared.kernel,
            trace=shared.trace,
            rng=shared.kernel.seeded_rng(f"containers {name}"),
            on_change=self._wake_daemon,
            container_runs=shared.container_runs,
            job_failure_rate=shared.job_failure_rate,
            on_start=self._start_workload,
            create_volume=self._create_volume,
        )
        self.change_address(self.spec.address)

    @property
    def name(self) -> str:
        return self.spec.name

    @property
    def storage(self) -> SimStorage:
        return self.environment.oracle.disks[self.name]

    @property
    def is_working(self) -> bool:
        """Return whether the daemon runs, is not paused, and can save its state."""
        now = self.environment.kernel.now
        return self.daemon is not None and self.daemon.frozen_until <= now and not self.disk.is_full

    def mounted_volumes(self, run: ContainerRun) -> dict[SiteVolume, SimVolume]:
        deployment = deployment_of(run.slot)
        mounted = self.storage.find_volumes(deployment, run.volumes)
        return {SiteVolume(self.spec.site, deployment, k): v for k, v in mounted.items()}

    def save_disk(self) -> None:
        """Take a block-level image of the whole disk."""
        containers = self.containers.save_containers()
        self.disk_image = (self.disk.snapshot(), deepcopy(self.storage), containers)

    def restore_disk(self) -> None:
        """Cut the power, and write the saved image, if any, back to the disk."""
        self.cut_power()
        if self.disk_image is None:
            return
        content, storage, containers = self.disk_image
        self.disk.restore(content)
        self.containers.restore_containers(containers)
        with self.environment.oracle.allow_loss(self.name):
            self.environment.oracle.disks[self.name] = deepcopy(storage)

    def damage_volumes(self, remains: SimFiles) -> None:
        """Cut the power, and replace the files of all volumes that workloads have written to."""
        self.cut_power()
        with self.environment.oracle.allow_loss(self.name):
            for (_, name), volume in self.storage.volumes.items():
                if not volume.files.is_empty and not data_moves.is_diverged_volume(name):
                    volume.files = remains

    def boot(self) -> None:
        """Power the device on."""
        if self.is_on:
            return
        self.is_on = True
        self.booted_at = self.environment.kernel.now - DAEMON_START_UPTIME
        self.ram = SimTmpfs()
        self.containers.start_lease_watchdog()
        self.log("boot", "boots")
        self.start_daemon()

    def cut_power(self) -> None:
        """Cut the device's power."""
        if not self.is_on:
            return
        self.log("kill", "loses power")
        self.is_on = self.is_asleep = False
        self.kill_daemon()
        self.containers.simulate_power_loss()

    def start_daemon(self) -> None:
        if not self.is_on or self.daemon is not None:
            return
        self.starts += 1
        self.daemon = SimDaemon(context=self._daemon_context())
        if self.is_asleep:
            self.daemon.freeze(self.wakes_at)
        self.on_start(self)

    def kill_daemon(self) -> None:
        if self.daemon is not None:
            self.daemon.terminate()
            self.daemon = None

    def sleep(self, until: float) -> None:
        """Suspend the whole machine."""
        if self.is_on and not self.is_asleep:
            self.log("suspend", "suspends")
            self.is_asleep = True
            self.wakes_at = until
            self.containers.sleep()
            self.freeze_daemon(until)

    def resume_from_suspend(self) -> None:
        """Resume from suspend."""
        if self.is_asleep:
            self.log("resume", "resumes")
            self.is_asleep = False
            self.containers.resume_from_suspend()

    def freeze_daemon(self, until: float) -> None:
        """Pause the daemon. Its containers keep running."""
        if self.daemon is not None:
            self.daemon.freeze(until)

    def change_address(self, address: str) -> None:
        """Give the device a new IP address, as a DHCP server might."""
        by_address = self.environment.by_address
        by_address.pop((self.address, fleet.MESH_PORT), None)
        self.address = address
        by_address[(address, fleet.MESH_PORT)] = self
        if self.daemon is not None:
            self.daemon.schedule_status_report()

    def receive_datagram(self, datagram: bytes, source: Address) -> None:
        """Deliver a datagram to the daemon, if it is running."""
        if self.daemon is not None and not self.is_asleep:
            self.daemon.mesh.receive(datagram, source)

    def wall_clock_time(self) -> float:
        """Return the device's wall clock time."""
        return max(0.0, fleet.SIM_START_TIME + self.environment.kernel.now + self.clock_offset)

    def log(self, kind: str, text: str, slot: str = "") -> None:
        """Add a line to the timeline."""
        now = self.environment.kernel.now
        line = TraceEntry(at=now, kind=kind, node=self.name, text=text, slot=slot)
        self.environment.trace.add(line)

    def _create_volume(self, deployment: str, name: str) -> None:
        self.storage.ensure_volume(deployment, name, self.environment.kernel.now)

    def _start_workload(self, run: ContainerRun) -> None:
        if any(each.files.is_corrupt for each in self.mounted_volumes(run).values()):
            self.containers.fail_start(run)
        elif run.volumes:
            self.environment.check_start(run)
            self._write_rows(run)

    def _write_rows(self, run: ContainerRun) -> None:
        """Let a container write rows to each of its volumes for as long as it runs."""
        if not run.is_running:
            return
        if not self.is_asleep:
            for volume, mounted in self.mounted_volumes(run).items():
                self.environment.oracle.write(run, volume, mounted)
        self.environment.kernel.after(WRITE_INTERVAL, lambda: self._write_rows(run))

    def _connect(self, device: str) -> SimDriver | None:
        shared = self.environment
        peers = (each for each in shared.by_address.values() if each.spec.id == device)
        peer = next(peers, None)
        if peer is None or peer.daemon is None or peer.daemon.frozen_until > shared.kernel.now:
            return None
        return (
            peer.daemon.load_driver() if shared.network.is_connected(self.name, peer.name) else None
        )

    def _wake_daemon(self) -> None:
        if self.daemon is not None:
            self.daemon.reconciler.wake()

    def _send(self, datagram: bytes, address: Address) -> None:
        shared = self.environment
        target = shared.by_address.get(address)
        if target is None:
            return
        latency = shared.network.datagram_delay(self.name, target.name, len(datagram))
        if latency is not None:
            source = (self.address, fleet.MESH_PORT)
            shared.kernel.after(latency, lambda: target.receive_datagram(datagram, source))

    def _on_event(self, event: Event) -> None:
        if event.kind in TIMELINE_EVENT_KINDS:
            slot = event.subject if "/" in event.subject else ""
            text = event.text if slot else f"{event.subject}: {event.text}"
            self.log(event.kind, text, slot)

    def _daemon_context(self) -> DaemonContext:
        shared = self.environment
        return DaemonContext(
            spec=self.spec,
            kernel=shared.kernel,
            broker=shared.broker,
            disk=self.disk,
            ram=self.ram,
            containers=self.containers,
            booted_at=self.booted_at,
            wall=self.wall_clock_time,
            address=lambda: self.address,
            on_event=self._on_event,
            send=self._send,
            name_of=lambda device: shared.names.get(device, ""),
            instance=f"{self.name} {self.starts}",
            storage=self.storage,
            oracle=shared.oracle,
            connect=self._connect,
            loss=lambda: shared.network.link_quality.loss,
        )

    def _enrol(self) -> None:
        """Write the documents of an enrolled device to the disk."""
        ledger = Ledger(fleet=fleet.FLEET_NAME, anchor=fleet.root_fingerprint(), me=self.spec.id)
        for data in (fleet.signed_trust_document(), *fleet.signed_enrolment(self.spec)):
            verdict = judge(data, ledger, fleet.SIM_START_TIME)
            assert isinstance(verdict, Accepted), verdict  # noqa: S101 - made here
            ledger.record(verdict)
            self.disk.save_documents([verdict], ledger)
