"""A simulated device: its power, sleep, disk, clock and daemon.

The decisions are made by the real agent, reconcile planner, failover loop and mesh
membership.
"""

import shutil
from collections.abc import Callable
from copy import deepcopy
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from edge.bundles.reader import OfflineBundle
from edge.names import deployment_of
from edge.placement import data_moves
from edge.tools.sim import fleet
from edge.tools.sim.broker import SimBroker
from edge.tools.sim.device.context import DaemonContext
from edge.tools.sim.device.daemon import SimDaemon
from edge.tools.sim.device.disk import FAKE_PATH, DiskContent, SimDisk, SimJournal
from edge.tools.sim.device.failover import SimTmpfs
from edge.tools.sim.device.lan import SimInterface
from edge.tools.sim.device.oracle import DataOracle, SiteVolume
from edge.tools.sim.device.readings import READING_INTERVAL, READING_VARIABLE, post_readings
from edge.tools.sim.device.replication import SimDriver
from edge.tools.sim.device.restic import SimBackupServer
from edge.tools.sim.device.runtime import ContainerRun, SavedContainers, SimRuntime
from edge.tools.sim.device.sickness import SimSickness
from edge.tools.sim.device.updater import (
    REBOOT_SECONDS,
    START_SECONDS,
    SimDownloader,
    SimExchange,
    SimInstaller,
    SimUpdater,
)
from edge.tools.sim.device.volumes import SimFiles, SimStorage, SimVolume
from edge.tools.sim.event_loop import SimEventLoop, SimTrace, TraceEntry
from edge.tools.sim.fleet import DeviceSpec
from edge.tools.sim.network import SimNetwork
from edge.trust import Accepted, judge
from netmesh.view import Address
from node.bundles import documents
from node.bundles.staging import Staging
from node.cli import HANDOVER_POLL_INTERVAL, SHUTDOWN_HANDOVER_TIMEOUT
from node.containers.container_spec import HostSettings
from node.containers.log_config import LogLocations
from node.device.event import Event
from node.failover import restarts
from node.settings import Settings

DAEMON_START_UPTIME = 5.0
"""CLOCK_BOOTTIME in seconds at which the daemon starts after a boot."""
WRITE_INTERVAL = 0.25
"""Seconds between the rows that a container with data writes."""
TIMELINE_EVENT_KINDS = frozenset(
    {
        "alive", "brake", "clock", "damaged", "dead", "failed", "homeless", "kept",
        "leaving", "moved", "refused", "replication", "run", "takeover", "yielded",
        "upgrading", "upgraded", "upgrade failed", "address",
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
    start_program: Callable[[ContainerRun], None]
    """Called instead for a workload with ``leader``."""
    backup_server: SimBackupServer = field(default_factory=SimBackupServer)
    job_failure_rate: float = 0.0
    """The fraction of job runs that fail."""
    write_interval: float = WRITE_INTERVAL
    probes_tunnels: bool = False
    """Whether the daemons probe their tunnels. The gossip for that changes a seed's timing."""
    on_event: Callable[[str, Event], None] = lambda _name, _event: None
    """Called with a device's name for each of its events."""
    folder: Path = FAKE_PATH
    by_address: dict[Address, SimDevice] = field(default_factory=dict)
    """The device at each network address."""
    lans: dict[str, dict[str, SimInterface]] = field(default_factory=dict)
    """The machines on the LAN of each site, by name."""


@dataclass(slots=True, kw_only=True, repr=False)
class SimDevice:
    """A simulated device, which may be on, off or asleep."""

    spec: DeviceSpec
    environment: SimEnvironment
    sickness: SimSickness = field(init=False)
    disk: SimDisk = field(init=False)
    containers: SimRuntime = field(init=False)
    ram: SimTmpfs = field(default_factory=SimTmpfs)
    interface: SimInterface = field(init=False)
    journal: SimJournal = field(init=False)
    exchange: SimExchange = field(init=False)
    downloader: SimDownloader = field(init=False)
    updater: SimUpdater | None = None
    daemon: SimDaemon | None = None
    has_uplink: bool = True
    """Without one, the device reaches the hub through a neighbour that has one."""
    address: str = ""
    booted_at: float = 0.0
    clock_offset: float = 0.0
    """Seconds by which the wall clock is ahead of the simulation's."""
    has_ntp_time: bool = True
    is_on: bool = False
    is_destroyed: bool = False
    is_asleep: bool = False
    wakes_at: float = 0.0
    backups: list[DiskContent] = field(default_factory=list)
    disk_image: tuple[DiskContent, SimStorage, SavedContainers] | None = None
    """The whole disk as last saved. `backups` have only the state folder."""
    starts: int = 0
    on_start: Callable[[SimDevice], None] = lambda _: None
    """Called after each start of the daemon."""

    def __post_init__(self) -> None:
        """Create the device, enrolled and powered off."""
        name = self.spec.name
        shared = self.environment
        self.sickness = SimSickness(kernel=shared.kernel, node=name)
        self.disk = SimDisk(shared.kernel.seeded_rng(f"disk {name}"), self.sickness)
        self._enrol()
        segment = shared.lans.setdefault(self.spec.site, {})
        self.interface = SimInterface(
            name=name,
            kernel=shared.kernel,
            network=shared.network,
            segment=segment,
            is_powered=lambda: self.is_on,
        )
        self.journal = SimJournal(self._on_event, self.disk.begin_write)
        folder = shared.folder / self.spec.key_name
        settings = Settings(state=folder / "state", run=folder / "run", mesh_port=fleet.MESH_PORT)
        self.exchange = SimExchange(settings, lambda: self.starts, self._start_updater)
        self.downloader = SimDownloader(
            has_hub=lambda: bool(self.daemon and self.daemon.hub.is_connected)
        )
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
            sickness=self.sickness,
            on_change=self._wake_daemon,
            container_runs=shared.container_runs,
            job_failure_rate=shared.job_failure_rate,
            on_start=self._start_workload,
            find_fault=lambda _: "unhealthy" if self.defect == "no-containers" else "",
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
        can_save = self.sickness.can_write and not self.disk.is_full
        return self.daemon is not None and self.daemon.frozen_until <= now and can_save

    @property
    def defect(self) -> str:
        """Return the defect of the running release, or ""."""
        release = self.updater.installer.running if self.updater else None
        if release is None or release.options.get("on", self.name) != self.name:
            return ""
        return release.options.get("defect", "")

    def install_updater(self, system: str) -> None:
        """Give the device an updater for ``package``, or for the images of a system."""
        installer = SimInstaller(machine=self, system=system)
        self.updater = SimUpdater(installer, self.environment.kernel)

    def import_bundle(self, bundle: OfflineBundle, *, has_room: bool = True) -> None:
        """Import an offline bundle, as `edge-node import` does."""
        assert self.daemon is not None  # noqa: S101 - the command needs it
        record = documents.describe_import(bundle, self.daemon.agent.device, has_room=has_room)
        Staging(self.daemon.settings.state).stage(bundle, record)
        self.daemon.thread.after(0.0, self.daemon.services.handle_local_request)

    def mounted_volumes(self, run: ContainerRun) -> dict[SiteVolume, SimVolume]:
        deployment = deployment_of(run.slot)
        mounted = self.storage.find_volumes(deployment, run.volumes)
        return {SiteVolume(self.spec.site, deployment, k): v for k, v in mounted.items()}

    def has_tunnel_to(self, other: SimDevice) -> bool:
        """Return whether calls between the containers of two devices get through."""
        if other is self:
            return True
        is_linked = self.environment.network.is_connected(self.name, other.name)
        return is_linked and self.sickness.has_tunnels and other.sickness.has_tunnels

    def kill_containers(self) -> None:
        """Kill the process of each container, as the kernel does when memory runs out."""
        for container in sorted(self.containers.running):
            self.containers.kill_container(container)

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

    def destroy(self) -> None:
        """Simulate the permanent loss of the device and its volumes."""
        self.cut_power()
        self.is_destroyed = True
        with self.environment.oracle.allow_loss(self.name):
            self.environment.oracle.disks.pop(self.name, None)

    def boot(self) -> None:
        """Power the device on."""
        if self.is_on or self.is_destroyed:
            return
        self.is_on = True
        self.booted_at = self.environment.kernel.now - DAEMON_START_UPTIME
        self.ram = SimTmpfs()
        self.containers.start_lease_watchdog()
        self.log("boot", "boots")
        shutil.rmtree(self.exchange.settings.run, ignore_errors=True)
        if self.updater:
            self.updater.installer.choose_boot_slot()
        self._start_updater()
        self.start_daemon()

    def reboot(self) -> None:
        """Schedule a shutdown and the next boot."""
        kernel = self.environment.kernel
        if self.daemon:
            self.daemon.thread.after(0.0, self.daemon.failover.leave)
        kernel.after(START_SECONDS, self.cut_power)
        kernel.after(REBOOT_SECONDS, self.boot)

    def shut_down(self) -> None:
        """Begin an orderly shutdown, as `edge-node shutdown` does, which ends without power."""
        daemon = self.daemon
        if daemon is None:
            self.cut_power()
            return
        kernel = self.environment.kernel
        deadline = kernel.now + SHUTDOWN_HANDOVER_TIMEOUT

        def finish() -> None:
            if self.daemon is not daemon:
                return
            site = daemon.failover.failover_loop.status()
            if site["handed_over"] or site["handover_ended"] or kernel.now >= deadline:
                self.stop_daemon()
                self.cut_power()
            else:
                kernel.after(HANDOVER_POLL_INTERVAL, finish)

        daemon.thread.after(0.0, daemon.failover.leave)
        kernel.after(HANDOVER_POLL_INTERVAL, finish)

    def restart_daemon(self) -> None:
        """Schedule a restart of the daemon."""
        self.environment.kernel.after(0.0, self.kill_daemon)
        self.environment.kernel.after(START_SECONDS, self.start_daemon)

    def restart_slowly(self, last_start: float, next_start: float) -> None:
        """Announce a restart, and exit. The arguments are the seconds that each start takes."""
        daemon = self.daemon
        kernel = self.environment.kernel
        if daemon is None:
            return

        def exit_daemon() -> None:
            if self.daemon is daemon:
                daemon.mesh.restart()
                self.kill_daemon()
                if next_start < float("inf"):
                    kernel.after(next_start, self.start_daemon)

        async def prepare() -> None:
            await daemon.failover.prepare_restart(restarts.grace_period(last_start))
            kernel.after(0.0, exit_daemon)

        daemon.thread.spawn(prepare)

    def cut_power(self) -> None:
        """Cut the device's power."""
        if not self.is_on:
            return
        self.log("kill", "loses power")
        self.is_on = self.is_asleep = False
        self.kill_daemon()
        if self.updater:
            self.updater.kill()
        self.interface.expiry.clear()
        self.sickness.simulate_power_loss()
        self.containers.simulate_power_loss()

    def start_daemon(self) -> None:
        if not self.is_on or self.daemon is not None or self.defect in {"crash", "brick"}:
            return
        self.starts += 1
        self.daemon = SimDaemon(context=self._daemon_context())
        if self.is_asleep:
            self.daemon.freeze(self.wakes_at)
        self.on_start(self)

    def stop_daemon(self) -> None:
        """Stop the daemon as systemd does at a shutdown, and for ``systemctl stop``."""
        if self.daemon is not None:
            self.daemon.failover.close()
            self.kill_daemon()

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
            self.daemon.report_due.set()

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
        elif run.workload and run.workload.leader:
            self.environment.start_program(run)
        elif run.volumes:
            self.environment.check_start(run)
            self._write_rows(run)
        if run.workload and READING_VARIABLE in run.workload.env:
            self.environment.kernel.after(READING_INTERVAL, lambda: self._post_readings(run))

    def _post_readings(self, run: ContainerRun) -> None:
        if run.is_running:
            if self.daemon and not self.is_asleep:
                self.daemon.thread.run_when_ready(partial(post_readings, self.daemon))
            self.environment.kernel.after(READING_INTERVAL, lambda: self._post_readings(run))

    def _write_rows(self, run: ContainerRun) -> None:
        """Let a container write rows to each of its volumes for as long as it runs."""
        if not run.is_running:
            return
        if self.sickness.is_disk_hung:
            self.sickness.when_disk_responds(lambda: self._finish_hung_write(run))
            return
        if not self.is_asleep and self.sickness.can_write:
            for volume, mounted in self.mounted_volumes(run).items():
                self.environment.oracle.write(run, volume, mounted)
        self.environment.kernel.after(
            self.environment.write_interval, lambda: self._write_rows(run)
        )

    def _finish_hung_write(self, run: ContainerRun) -> None:
        """Complete a container's write to its volumes, which a hung disk had blocked.

        As with a real disk, the write takes effect even if the container was killed meanwhile.
        """
        if run.is_running:
            self._write_rows(run)
        elif self.sickness.can_write:
            for volume, mounted in self.mounted_volumes(run).items():
                self.environment.oracle.write(run, volume, mounted)

    def _probe_tunnel(self, device: str) -> bool:
        if not self.sickness.has_tunnels:
            self.sickness.record_failure()
        peers = (each for each in self.environment.by_address.values() if each.spec.id == device)
        return any(each.is_on and self.has_tunnel_to(each) for each in peers)

    def _connect(self, device: str) -> SimDriver | None:
        shared = self.environment
        peers = (each for each in shared.by_address.values() if each.spec.id == device)
        peer = next(peers, None)
        if peer is None or peer.daemon is None or peer.daemon.frozen_until > shared.kernel.now:
            return None
        if peer.daemon.thread.is_hung:
            return None
        return (
            peer.daemon.load_driver() if shared.network.is_connected(self.name, peer.name) else None
        )

    def _start_updater(self) -> None:
        if self.updater and self.defect != "brick":
            self.updater.start()

    def _find_uplink(self) -> str:
        if self.defect == "no-network":
            return ""
        if self.has_uplink:
            return self.address
        for peer in self.environment.by_address.values():
            is_proxy = peer.has_uplink and peer.daemon and peer.daemon.hub.is_connected
            is_near = peer.spec.site == self.spec.site
            if is_proxy and is_near and self.environment.network.is_connected(self.name, peer.name):
                return peer.address
        return ""

    def _wake_daemon(self) -> None:
        if self.daemon is not None:
            self.daemon.wakeup.request_container_refresh()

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
        self.environment.on_event(self.name, event)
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
            sickness=self.sickness,
            ram=self.ram,
            interface=self.interface,
            containers=self.containers,
            booted_at=self.booted_at,
            wall=self.wall_clock_time,
            has_ntp_time=lambda: self.has_ntp_time,
            address=lambda: self.address,
            journal=self.journal,
            send=self._send,
            find_uplink=self._find_uplink,
            settings=self.exchange.settings,
            exchange=self.exchange,
            downloader=self.downloader,
            instance=f"{self.name} {self.starts}",
            storage=self.storage,
            oracle=shared.oracle,
            backup_server=shared.backup_server,
            connect=self._connect,
            probe_tunnel=self._probe_tunnel if shared.probes_tunnels else None,
            loss=lambda: shared.network.link_quality.loss,
        )

    def _enrol(self) -> None:
        """Write the documents of an enrolled device to the disk."""
        ledger = self.spec.empty_ledger()
        for data in self.spec.enrolment_documents:
            verdict = judge(data, ledger, fleet.SIM_START_TIME)
            assert isinstance(verdict, Accepted), verdict  # noqa: S101 - made here
            ledger.record(verdict)
            self.disk.save_documents([verdict], ledger)
