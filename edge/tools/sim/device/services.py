"""The daemon's real failover service, optional services and reporter, without their host I/O."""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from functools import partial
from typing import cast

from edge.tools.sim.device.context import DaemonContext
from edge.tools.sim.device.disk import FAKE_PATH, SimFolder
from edge.tools.sim.device.failover import SimFailoverLoop, SimLeaseFiles
from edge.tools.sim.device.lan import SimInterface, SimLan
from edge.tools.sim.device.main_thread import SimMainThread
from edge.tools.sim.device.mesh import MeshCallbacks, SimMesh
from edge.tools.sim.device.replication import SimDriver
from edge.tools.sim.device.restic import SimResticHost
from edge.tools.sim.device.updater import SimDownloader
from edge.tools.sim.network import BROKER
from node.backup.manager import BackupManager
from node.busy.service import BusyService
from node.failover.service import FailoverService
from node.failover.state_store import FailoverStore
from node.floating.lan import Lan
from node.floating.service import FloatingAddressService
from node.replication.runtime.backups import BackupRunner
from node.replication.runtime.coordinator import DataCoordinator
from node.replication.runtime.link import LinkState, LinkTracker
from node.reporter import StatusReporter
from node.services import DaemonParts, ServiceRegistry
from node.upgrade import triggers
from node.uplink.hub_connection import HubConnection
from node.uplink.neighbours.exchange import DocumentSync

NETWORK_SETUP_SECONDS = 3.0
SICKNESS_CHECK_INTERVAL = 2.0
"""The most seconds between two evaluations of the symptoms by the real mesh thread."""


@dataclass(kw_only=True, repr=False)
class SimFailoverService(FailoverService):
    """Has both threads of a simulated daemon: the mesh, and the main thread."""

    context: DaemonContext
    thread: SimMainThread = field(init=False)

    def open(self) -> None:
        context = self.context
        run_folder = SimFolder(context.ram.files.get, context.ram.files.__setitem__)
        self.failover_loop = SimFailoverLoop(
            agent=self.agent,
            mesh=self.mesh,
            leases=SimLeaseFiles(context.ram, context.containers, context.booted_at),
            store=FailoverStore(context.disk.state, run_folder),
            port=self.settings.mesh_port,
            clock=self.thread.time,
            on_desired_change=self.wakeups.request_replan,
            request_report=self.report_due.set,
            on_owner_change=self.status_due.set,
            wakeup=self.wakeups.site,
            load_data_rules=self.load_data_rules,
            fetch_documents=lambda: self.exchange.start_sync_if_due(has_hub=self.agent.has_uplink),
            find_conmons=context.containers.find_conmons,
            process_started_at=lambda pid: (
                context.containers.find_run(pid).began_at - context.booted_at
            ),
        )
        self.exchange = DocumentSync(
            agent=self.agent,
            mesh=self.mesh,
            rng=context.kernel.seeded_rng(f"exchange {context.instance}"),
            clock=self.thread.time,
            call_later=self.thread.after,
            on_bundle=self.accept_documents,
        )

    def start(self, link: HubConnection) -> None:
        self.failover_loop.step()  # the first failover decision comes before anything runs
        self.report_due.set()
        self.thread.spawn(self.failover_loop.run)
        self.thread.spawn(partial(self._drain_outbox, link))
        self._watch_sickness()

    def _watch_sickness(self) -> None:
        mesh = cast("SimMesh", self.mesh)
        self.check_sickness(mesh.now)
        mesh.in_thread(SICKNESS_CHECK_INTERVAL, self._watch_sickness)

    def _create_mesh(self) -> SimMesh:  # type: ignore[override]
        context = self.context
        mesh = SimMesh(
            device=context.spec.id,
            kernel=context.kernel,
            rng=context.kernel.seeded_rng(f"mesh {context.instance}"),
            callbacks=MeshCallbacks(
                on_change=lambda: self._call_in_loop(self._on_view_change),
                on_message=lambda *message: self._call_in_loop(self._dispatch, (message,)),
                send=context.send,
                send_by_broker=self._publish,
            ),
            booted_at=context.booted_at,
            sequence=max(0, int(context.wall() * 1000)),
        )
        rng = context.kernel.seeded_rng(f"daemon {context.instance}")
        self.thread = SimMainThread(mesh, context.disk, context.sickness, rng)
        return mesh

    def _call_in_loop(self, callback: Callable[..., object], *arguments: object) -> None:
        self.thread.after(0.0, partial(callback, *arguments))


class SimServices(ServiceRegistry):
    """The optional services of a simulated daemon.

    Replication, the floating address and ``busy`` probes are always available. The services that
    need real files, such as upgrades, run only if the test gives the device a real state folder.
    """

    def __init__(self, daemon: DaemonParts, context: DaemonContext, thread: SimMainThread) -> None:
        super().__init__(daemon, context.exchange)
        self._context = context
        self._thread = thread
        self._has_folder = not context.settings.state.is_relative_to(FAKE_PATH)
        self._all.remove(self.leader_sockets)  # simulated programs call the coordinator
        self._all.remove(self.hub_time)  # see `SimDaemon._hub_time`
        if not self._has_folder:
            self._all = [self.replication, self.floating_address, self.busy]

    def start(self) -> None:
        self.wake("startup")
        if self._has_folder:
            self._thread.spawn(self.bundles.run)
            self._thread.spawn(self.upgrades.run)
            self._thread.spawn(partial(triggers.poll_after_startup, self.upgrades.wake))

    def _create_replication(self) -> SimDriver:  # type: ignore[override]
        daemon = self._daemon
        loop = daemon.failover.failover_loop
        driver = SimDriver(
            context=self._context,
            rng=self._context.kernel.seeded_rng(f"replication {self._context.instance}"),
            later=self._thread.after,
            start_task=self._thread.start_task,
            is_alive=self._thread.is_alive,
            on_volumes_changed=self._on_volumes_changed,
        )
        loop.data = driver.coordinator = DataCoordinator(
            loop=loop,
            driver=driver,
            backups=BackupRunner(loop, driver, self.backups.load),
            link=LinkTracker(partial(_read_link, self._context.interface), loop.store.disk),
            rng=driver.rng,
            has_hub=lambda: daemon.hub.is_connected,
            report_every=daemon.settings.uplink_profile.report_every,
        )
        loop.wakeup.set()
        return driver

    def _create_busy(self) -> BusyService:
        service = super()._create_busy()
        self._thread.spawn(partial(service.serve, self._thread.start_task))
        # The real daemon does this when it has set up the container network.
        self._thread.after(NETWORK_SETUP_SECONDS, self._daemon.failover.mesh.withdraw_deferred)
        return service

    def _create_backups(self) -> BackupManager:
        context = self._context
        daemon = self._daemon
        host = SimResticHost(
            agent=daemon.agent,
            server=context.backup_server,
            oracle=context.oracle,
            rng=context.kernel.seeded_rng(f"restic {context.instance}"),
            sickness=context.sickness,
            has_uplink=partial(context.interface.network.is_connected, context.spec.name, BROKER),
        )
        folder = daemon.agent.device.store.state
        return BackupManager(daemon.agent, host, folder, daemon.clock, daemon.report_due.set)

    def _create_floating_address(self) -> FloatingAddressService:
        def create_lan(on_change: Callable[[], None]) -> Lan:
            wake = partial(self._thread.after, 0.0, on_change)
            return cast("Lan", SimLan(interface=self._context.interface, on_change=wake))

        return FloatingAddressService(self._daemon.failover, self._daemon.network, create_lan)

    def _create_release_downloader(self) -> SimDownloader:  # type: ignore[override]
        return self._context.downloader

    def _tunnel_addresses(self) -> dict[str, tuple[str, ...]]:
        return {}

    async def _test_system(self, _names: Collection[str] | None) -> dict[str, str]:
        return {}


class SimReporter(StatusReporter):
    """Reports to the hub, but writes no status file."""

    def start(self, thread: SimMainThread, instance: str) -> None:
        self._instance = instance
        self._boot_features = ()
        self.count_start()
        thread.spawn(self._write_status_loop)
        thread.spawn(self._report_loop)

    def _write_status(self) -> None:
        pass


def _read_link(interface: SimInterface, *_: object, **__: object) -> LinkState:
    return LinkState(
        has_carrier=interface.has_carrier(), reaches_gateway=interface.can_reach_gateway()
    )
