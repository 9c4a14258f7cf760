"""One run of a simulated `edge-node` daemon, assembled from the real daemon's components.

Like the real daemon, it has two threads: the gossip (mesh) thread, which responds immediately, and
the main thread, which waits for the disk.
"""

import asyncio
from types import SimpleNamespace
from typing import Any, cast

from edge.errors import EdgeError
from edge.model import SystemInfo
from edge.tools.sim.device import probes
from edge.tools.sim.device.context import DaemonContext
from edge.tools.sim.device.disk import FAKE_PATH
from edge.tools.sim.device.jobs import SimJobRunStore
from edge.tools.sim.device.mesh import SimMesh
from edge.tools.sim.device.reconciler import SimReconciler
from edge.tools.sim.device.replication import SimDriver
from edge.tools.sim.device.services import SimFailoverService, SimReporter, SimServices
from edge.tools.sim.device.uplink import SimUplink
from edge.tools.sim.fleet import SIM_START_TIME
from edge.tools.sim.network import BROKER
from node.containers.stored_volumes import StoredVolume
from node.desired.agent import Agent
from node.desired.wakeup import Wakeup
from node.device.device import Device
from node.device.identity import Identity
from node.device.wallclock import ClockJumpDetector
from node.failover.update_permits import GossipPublisher
from node.host_checks import PODMAN_RECHECK_INTERVAL
from node.reconcile.core import ReconcilerCore
from node.reconcile.probe_tracker import ProbeTracker
from node.reconcile.secret_rotator import SecretRotator
from node.rollout.update_clock import UpdateClock
from node.services import DaemonParts

HOUSEKEEPING_INTERVAL = 10.0


class SimDaemon:
    """The daemon's in-memory state, which is lost when its process ends.

    It stands for `node.services.DaemonParts`, with placeholders for the parts that it lacks.
    """

    host_checks = SimpleNamespace(refresh_facts=lambda: None, read_system_info=SystemInfo)
    network = SimpleNamespace(
        dns=SimpleNamespace(lan_status=""),
        is_loaded=True,
        lacks_site_ports=False,
        set_floating_address=lambda _: None,
    )
    hub_proxy = SimpleNamespace(is_listening=True)

    def __init__(self, context: DaemonContext) -> None:
        """Load the stored state, and start the daemon's loops."""
        parts = cast("DaemonParts", self)
        self.context = context
        self.settings = context.settings
        self.wakeup = Wakeup()
        self.report_due = asyncio.Event()
        self.status_due = asyncio.Event()
        self.agent = self._read_disk()
        self.agent.problems.on_change = self.report_due.set
        self.runtime: Any = SimpleNamespace(
            volumes=self._list_volumes, logs=SimpleNamespace(has_collector_folders=lambda: False)
        )
        self.failover = self._make_failover()
        self.failover.open()
        self.thread = self.failover.thread
        self.mesh = cast("SimMesh", self.failover.mesh)
        self.site = self.failover.failover_loop
        self.services: SimServices = SimServices(parts, context, self.thread)
        self.failover.message_handlers.append(self.services.handle_message)
        self.hub: SimUplink = self._make_uplink()
        self.reconciler = self._make_reconciler()
        self.reporter = SimReporter(parts, self.services)
        self.thread.run_when_ready(self._start)

    @property
    def frozen_until(self) -> float:
        return self.mesh.frozen_until

    @property
    def driver(self) -> SimDriver | None:
        """Return the replication driver, if it is loaded."""
        return cast("SimDriver | None", self.services.replication.loaded)

    def load_driver(self) -> SimDriver:
        return cast("SimDriver", self.services.replication.load())

    def clock(self) -> float:
        """Return the machine's CLOCK_BOOTTIME."""
        return self.context.kernel.now - self.context.booted_at

    def terminate(self) -> None:
        """End the process, as after a crash or power loss."""
        self.mesh.is_ended = True
        self.context.broker.drop_client(self.hub.session)
        self.context.disk.simulate_power_loss()
        self.thread.cancel_tasks()

    def freeze(self, until: float) -> None:
        """Pause the daemon until ``until``, as SIGSTOP, CPU load or suspend would."""
        self.mesh.frozen_until = max(self.mesh.frozen_until, until)

    def handle_desired_change(self) -> None:
        self.wakeup.request_container_refresh()
        self.wakeup.site.set()
        self.report_due.set()

    def _start(self) -> None:
        self.failover.start(self.hub)
        self.services.start()
        self.reporter.start(self.thread, self.context.instance.replace(" ", "-"))
        self.thread.spawn(self.reconciler.run)
        self.thread.spawn(self._watch_podman)
        if probe := self.context.probe_tunnel:
            self.thread.spawn(probes.create_network_monitor(probe, self.agent, self.mesh).run)
        probes.create_disk_prober(self.context, self.agent, self.mesh).start()
        self.context.broker.join(self.hub.session)
        self.thread.after(HOUSEKEEPING_INTERVAL, self._housekeeping)

    def _housekeeping(self) -> None:
        self.agent.handle_clock_jump()
        self.failover.exchange.start_sync_if_due(has_hub=self.hub.is_connected)
        if self.agent.retry_after_store_error():
            self.wakeup.request_container_refresh()
            self.context.broker.reconnect(self.hub.session)
        self.thread.after(HOUSEKEEPING_INTERVAL, self._housekeeping)

    async def _watch_podman(self) -> None:
        """Probe Podman whenever listing the containers fails, and update the device's sickness.

        The probe repeats until Podman works again. This simulates the real daemon's `HostChecks`.
        """
        while True:
            if self.agent.sickness.podman_problem:
                await asyncio.sleep(PODMAN_RECHECK_INTERVAL)
            else:
                await self.reconciler.observation_failed.wait()
            self.reconciler.observation_failed.clear()
            problem = ""
            try:
                await self.context.sickness.reach_podman()
            except EdgeError as error:
                problem = str(error)
            if problem != self.agent.sickness.podman_problem:
                self.agent.sickness.podman_problem = problem
                self.agent.apply_verdict()
                self.wakeup.site.set()
                self.report_due.set()

    async def _list_volumes(self, _deployments: object) -> list[StoredVolume]:
        await self.context.sickness.reach_podman()
        return self.context.storage.listing()

    def _read_disk(self) -> Agent:
        context = self.context
        ledger = context.spec.empty_ledger()
        wall = ClockJumpDetector(context.wall() - self.clock())
        context.disk.load(ledger)
        machine = context.spec
        sign = machine.signing_key
        seal = machine.secret_decryption_key
        identity = Identity(sign=sign, seal=seal, public=machine.keys, tls=b"", mesh=b"")
        device = Device(identity=identity, store=context.disk, ledger=ledger, clock=context.wall)
        return Agent(
            device=device,
            journal=context.journal,
            facts=machine.facts,
            detect_clock_jump=lambda: wall.detect_jump(context.wall(), self.clock()),
            update_clock=UpdateClock(has_ntp_time=self._has_ntp_time, hub_time=self._hub_time),
        )

    def _has_ntp_time(self) -> bool:
        """Return False while a fault has changed the clock, as the kernel does."""
        context = self.context
        return context.has_ntp_time() and context.wall() == SIM_START_TIME + context.kernel.now

    def _hub_time(self) -> float | None:
        """Return the true time if the hub can be reached; the simulated hub has no HTTP server."""
        is_reachable = self.context.interface.network.is_connected(self.context.spec.name, BROKER)
        return SIM_START_TIME + self.context.kernel.now if is_reachable else None

    def _make_failover(self) -> SimFailoverService:
        return SimFailoverService(
            context=self.context,
            agent=self.agent,
            runtime=self.runtime,
            settings=self.settings,
            wakeups=self.wakeup,
            report_due=self.report_due,
            status_due=self.status_due,
            accept_documents=lambda bundle: self.hub.receive_documents(bundle),  # noqa: PLW0108 - created later
            load_data_rules=lambda: self.services.wake("failover"),
            view_listeners=[lambda: self.services.wake("neighbours")],
        )

    def _make_uplink(self) -> SimUplink:
        return SimUplink(
            context=self.context,
            thread=self.thread,
            agent=self.agent,
            profile=self.settings.uplink_profile,
            wakeup=self.wakeup,
            report_due=self.report_due,
            rng=self.context.broker.rng,
            on_mesh=lambda datagram: self.mesh.receive(datagram, None),
            on_call=lambda _: None,
            on_work=lambda: None,
            on_state=self.failover.set_uplink_state,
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
            resync_every=self.settings.resync_every,
            request_replan=self.wakeup.request_replan,
            request_listing=self.wakeup.request_container_refresh,
            request_report=self.report_due.set,
            runs=SimJobRunStore(
                folder=FAKE_PATH,
                node=self.context.spec.name,
                outputs_folder="",
                wall=self.context.wall,
                floor=lambda: self.agent.ledger.floor,
                clock=self.clock,
                emit_event=self.agent.emit_event,
                wake_reconciler=self.wakeup.request_replan,
                record_note=self.site.record_job_run,
                has_opening_hours=lambda: self.agent.has_opening_hours,
                disk=self.context.disk,
            ),
        )
        return SimReconciler(
            core=core,
            site=self.site,
            runtime=runtime,
            thread=self.thread,
            wakeup=self.wakeup,
            gossip=GossipPublisher(self.mesh) if self.context.probe_tunnel else None,
        )
