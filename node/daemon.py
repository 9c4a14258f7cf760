"""``edge-node run``: creates the daemon's components and runs their tasks.

This module makes no decisions. What only some devices need is in `node.services`. Containers are
children of conmon, so they keep running when the daemon stops, restarts or is upgraded.
"""

import asyncio
import gc
import os
import signal
import sys
from collections.abc import Coroutine
from contextlib import suppress
from random import Random

from edge.errors import StoreError
from edge.names import Slot
from edge.runs import dependencies
from edge.util import files
from netmesh.mesh import seconds_since_boot
from node import status
from node.containers import private_folders
from node.containers.container_spec import HostSettings
from node.containers.log_config import LogLocations
from node.containers.podman_runtime import PodmanRuntime
from node.desired.agent import Agent
from node.desired.wakeup import Wakeup
from node.device import devfs, facts, journal, systemd
from node.device.cdi_watcher import CdiWatcher
from node.device.device import Device
from node.device.store import WIPE_FILE_NAME
from node.device.wallclock import ClockJumpDetector
from node.disk.journal_mapping import JournalMapping
from node.disk.module_copies import ModuleCopies
from node.disk.monitor import DiskMonitor
from node.failover import restarts
from node.failover.service import FailoverService
from node.functions.triggers import FunctionTriggers
from node.host_checks import HostChecks
from node.network.forwarding import ForwardingGuard
from node.network.link_checks import RelayBudget
from node.network.manager import NetworkManager
from node.network.monitor import NetworkMonitor
from node.network.overlay import OverlayNetwork
from node.reconcile import assembly
from node.reconcile.loop import Reconciler
from node.reporter import StatusReporter
from node.rollout.update_clock import HubTime, UpdateClock
from node.runs.clock import has_ntp_time
from node.services import ServiceRegistry
from node.settings import Settings
from node.telemetry import endpoint
from node.telemetry.collector import MetricsCollector
from node.telemetry.endpoint import CustomMetricsServer
from node.telemetry.loop import MetricsReporter
from node.upgrade import system_file
from node.upgrade.exchange import Exchange
from node.uplink import spool
from node.uplink.hub_connection import HubConnection
from node.uplink.hub_proxy import HubProxy
from node.uplink.renewal import CertificateRenewer

HOUSEKEEPING_INTERVAL = 10.0
"""Seconds between periodic tasks, such as log rotation and retrying failed disk writes."""
GC_THRESHOLD = 700
"""New objects until a garbage collection; `node.entry_point` allows more during the imports."""
THREAD_SWITCH_INTERVAL = 0.001
"""Seconds that the mesh waits for a busy thread, several times per datagram; 5 ms by default."""
RESTART_SIGNAL = signal.SIGINT
"""The unit's ``RestartKillSignal=``. An older daemon gets it in an upgrade, and exits cleanly."""
SHUTDOWN_POLL_INTERVAL = 0.1  # seconds
FIRST_LISTING_TIMEOUT = 60.0
"""Seconds that a shutdown waits for a daemon that has just started to find its containers."""
SHUTDOWN_MARGIN = 30.0
"""Seconds that Podman gets to stop the containers in a shutdown, beyond their ``stop_after``."""


def run(device: Device, settings: Settings, started_at: float) -> int:
    """Run the device daemon until SIGTERM or SIGINT, and return the exit code."""
    sys.setswitchinterval(THREAD_SWITCH_INTERVAL)
    asyncio.run(_Daemon(device, settings).serve(started_at))
    gc.freeze()  # or Python would spend most of the stop on collecting garbage
    return 0


class _Daemon:
    """One run of the daemon, with its components wired together. Implements `DaemonParts`."""

    def __init__(self, device: Device, settings: Settings) -> None:
        self.device = device
        self.settings = settings
        self.wakeup = Wakeup()
        self.report_due = asyncio.Event()
        self.status_due = asyncio.Event()
        settings.run.mkdir(mode=0o711, parents=True, exist_ok=True)
        if device.is_locked:
            device.store.private_folder.mkdir(files.PRIVATE_FOLDER_MODE, exist_ok=True)
        if device.is_encrypted:  # also for the worker processes
            os.environ["TMPDIR"] = str(device.store.private_folder)
        self.disks = DiskMonitor(settings)
        self.system_journal = JournalMapping()
        self.hub_time = HubTime(seconds_since_boot)
        self.agent = self._build_agent()
        self.agent.problems.on_change = self.report_due.set
        hotplug = devfs.HotplugWatcher(devfs.host_dev_folder())
        self.host = self._build_host_config()
        self.custom_metrics = CustomMetricsServer(settings.state / endpoint.SOCKETS_FOLDER)
        private = private_folders.private_folders_from_settings(settings)
        self.private_folders = private
        self.agent.intake.local_check = private.check_deployment_mounts
        self.runtime = PodmanRuntime(
            settings.podman, self.host, private, device.decrypt_secrets, device.store_guard
        )
        self.network = NetworkManager(self.agent, self.runtime, self.wakeup.traffic)
        self.network.dns.on_lan_status = self.report_due.set
        self.forwarding = ForwardingGuard(self.agent, settings, seconds_since_boot)
        self.network.on_ruleset_change = self.forwarding.handle_ruleset_change
        self.services: ServiceRegistry = ServiceRegistry(self, Exchange(settings))
        self.custom_metrics.load_recorder = self.services.readings.load
        self.failover: FailoverService = self._build_failover()
        self.hub: HubConnection = self._build_hub_connection()
        self.hub.load_proxy(settings.proxy_file)
        self.hub_proxy: HubProxy = HubProxy(
            agent=self.agent, port=settings.mesh_port, accept_non_tls=self.services.accept
        )
        self.reconciler: Reconciler = self._build_reconciler()
        self.host_checks: HostChecks = HostChecks(
            agent=self.agent,
            runtime=self.runtime,
            reconciler=self.reconciler,
            network=self.network,
            disks=self.disks,
            cdi=CdiWatcher(self.runtime.info),
            hotplug=hotplug,
            wakeup=self.wakeup,
            report_due=self.report_due,
            image_folder=settings.state,
        )
        self.reporter: StatusReporter = StatusReporter(self, self.services)
        self.functions = FunctionTriggers(
            agent=self.agent,
            runs=self.reconciler.core.runs,
            traffic=self.network,
            changed=self.wakeup.functions,
        )
        self.telemetry: MetricsReporter = self._build_telemetry()
        self.renewal = CertificateRenewer(agent=self.agent, link=self.hub, settings=settings)

    async def serve(self, started_at: float) -> None:
        """Run all tasks until a signal ends them."""
        signals: asyncio.Queue[int] = asyncio.Queue()
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGPWR):
            loop.add_signal_handler(number, signals.put_nowait, number)
        self.failover.open()
        self.services.wake("startup")
        network_monitor = self._connect_network()
        loop.add_signal_handler(signal.SIGUSR1, self._prepare_shutdown)
        loop.add_signal_handler(signal.SIGUSR2, self.services.handle_local_request)
        await self.runtime.preload_client_library()  # or the first deploy would wait for imports
        gc.freeze()  # later collections skip the modules
        gc.set_threshold(GC_THRESHOLD)
        await self.forwarding.start()
        await self.network.create_nftables_table(self.settings.hooks)
        await self.host_checks.check_at_startup()
        if self.device.is_locked:
            self.failover.mesh.withdraw_deferred()  # the addresses of its former containers
        self.reporter.count_start()
        text = f"edge-node started (start {self.reporter.boot_number})"
        self.agent.emit_event("started", self.device.name, text)
        async with asyncio.TaskGroup() as group:
            tasks = [
                group.create_task(systemd.delay_crash(each))
                for each in (
                    self.hub.run(),
                    self.services.run(),
                    *self._workload_tasks(network_monitor),
                    self.disks.run(self.agent, self.handle_desired_change, seconds_since_boot),
                    self.failover.run(self.hub),
                    self.forwarding.run(),
                    self.reporter.run(),
                    self.telemetry.run(),
                    self.renewal.run(),
                    self._housekeeping(),
                    ModuleCopies().install(),
                    systemd.ping_watchdog(),
                    self.hub_proxy.run(),
                )
            ]
            received = await self._wait_for_exit(signals, started_at)
            is_shut_down = received == signal.SIGPWR and not self.failover.is_rebooting
            await self.hub.announce_offline(is_shut_down=is_shut_down)
            for task in tasks:
                task.cancel()
        self.failover.close()
        if self.services.floating_address.loaded:
            self.services.floating_address.loaded.crashes.reset()
        if self.services.readings.loaded:
            self.services.readings.loaded.close()
        with suppress(StoreError):  # at worst, the hub gets some events twice
            self.agent.journal.save_last_sent_sequence()

    def _workload_tasks(self, monitor: NetworkMonitor) -> tuple[Coroutine[None, None, None], ...]:
        """Return the tasks that run containers and route their traffic.

        A locked device has none. Its containers therefore stay unknown, as in the first seconds of
        any start, and nothing decides that data is missing or an image unused.
        """
        if self.device.is_locked:
            return ()
        return (
            self.reconciler.run(),
            self.reconciler.storage.run(),
            self.reconciler.core.runs.outputs.run(self.wakeup.request_replan),
            self.network.run(),
            monitor.run(),
            self.functions.run(),
            self.host_checks.run(),
            self.custom_metrics.run(),
        )

    async def _wait_for_exit(self, signals: asyncio.Queue[int], started_at: float) -> int:
        """Wait for a signal, prepare the kind of exit that it asks for, and return the signal."""
        await asyncio.sleep(0)  # the first step of each task belongs to the start
        grace = restarts.grace_period(seconds_since_boot() - started_at)
        self.failover.failover_loop.needed_grace = grace
        received = await signals.get()
        if received == RESTART_SIGNAL and not os.isatty(0):  # Ctrl-C is a stop
            systemd.extend_timeout(restarts.EXIT_TIMEOUT)
            await self.failover.prepare_restart(grace)
        elif received == signal.SIGPWR and not self.device.is_locked:
            await self._stop_in_order(signals)
        return received

    async def _stop_in_order(self, signals: asyncio.Queue[int]) -> None:
        """Handle `edge-node shutdown`: stop the deployments with ``needs``, until another signal.

        systemd stops the other containers afterwards, all at once.
        """
        deadline = self.clock() + FIRST_LISTING_TIMEOUT
        while not self.agent.observed.is_complete and self.clock() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(SHUTDOWN_POLL_INTERVAL)
        observed = self.agent.observed
        ordered = frozenset(
            each.name
            for each in observed.revisions.values()
            if dependencies.has_needs(each.workloads)
        )
        self.reconciler.core.shutting_down = ordered
        self.wakeup.request_container_refresh()
        deadline = self.clock() + observed.longest_stop() + SHUTDOWN_MARGIN
        while signals.empty() and self.clock() < deadline:
            if not any(
                e.is_alive and e.deployment in ordered for e in self.agent.observed.containers
            ):
                return
            await asyncio.sleep(SHUTDOWN_POLL_INTERVAL)

    def clock(self) -> float:
        return seconds_since_boot()

    def handle_desired_change(self) -> None:
        self.wakeup.request_container_refresh()
        self.wakeup.site.set()
        self.report_due.set()

    async def _before_start(self, slot: Slot, container: str, note: str) -> None:
        self.custom_metrics.open_workload_sockets()  # before the container connects to it
        self.services.wake("container-start")
        await self.failover.check_container_may_start(slot, container, note)
        await self.network.route_traffic_to_container(slot, container)

    async def _housekeeping(self) -> None:
        """Periodically rotate logs, detect hotplug and clock jumps, and retry failed writes.

        Reconnects to the hub if its address changed, or if it must resend config that was lost to a
        failed write or wrongly rejected before a clock jump.
        """
        while True:
            # Aligned with the health checks (`health`), so the device wakes up once.
            elapsed = seconds_since_boot() % HOUSEKEEPING_INTERVAL
            await asyncio.sleep(HOUSEKEEPING_INTERVAL - elapsed)
            await self.host_checks.check_hardware()
            self.runtime.logs.rotate()
            self.system_journal.refresh()
            self.services.wake("timer")
            self.agent.handle_clock_jump()
            self.failover.exchange.start_sync_if_due(has_hub=self.hub.is_connected)
            if learned := spool.read_and_delete_documents(self.settings.run):
                self.hub.receive_documents(learned)
            needs_resend = self.agent.retry_after_store_error()
            if needs_resend:
                self.wakeup.request_container_refresh()
            if needs_resend or self.hub.needs_reconnect:
                await self.hub.reconnect()

    def _prepare_shutdown(self) -> None:
        """Handle `edge-node leave`, after which systemd stops the containers."""
        self.reconciler.core.runs.expect_stop(self.agent.observed.containers)
        self.failover.leave()

    def _build_agent(self) -> Agent:
        device = self.device
        settings = self.settings
        clock = ClockJumpDetector(device.clock() - seconds_since_boot())
        return Agent(
            device=device,
            evicted=self.disks.evicted,
            is_wiped=device.store.state.exists(WIPE_FILE_NAME),
            journal=journal.load(settings.state / status.EVENTS_FILE),
            facts=facts.collect_facts(settings.state),
            detect_clock_jump=lambda: clock.detect_jump(device.clock(), seconds_since_boot()),
            update_clock=UpdateClock(has_ntp_time=has_ntp_time, hub_time=self.hub_time.read),
        )

    def _build_host_config(self) -> HostSettings:
        state, run = self.settings.state, self.settings.run
        private = self.device.store.private_folder
        return HostSettings(
            fleet=self.device.ledger.fleet,
            node=self.device.name,
            architecture=self.agent.facts.architecture,
            secrets=str(run / "secrets"),
            logs=LogLocations(str(private / "logs"), str(run / "logs")),
            unlimited=self.agent.facts.unlimited,
            metrics_folder=str(state / endpoint.SOCKETS_FOLDER),
            leader_folder=str(state / "leaders"),
            networks=str(private / "network"),
            files=str(private / "files"),
            outputs_folder=str(private / "handed"),
            is_unit=self.settings.guard == "unit",
            debian=system_file.read_debian_release(),
        )

    def _build_failover(self) -> FailoverService:
        return FailoverService(
            agent=self.agent,
            runtime=self.runtime,
            settings=self.settings,
            wakeups=self.wakeup,
            report_due=self.report_due,
            status_due=self.status_due,
            accept_documents=self._receive_documents,
            load_data_rules=lambda: self.services.wake("failover"),
            message_handlers=[self.services.handle_message],
            view_listeners=[lambda: self.services.wake("neighbours")],
        )

    def _receive_documents(self, bundle: bytes) -> None:
        self.hub.receive_documents(bundle)  # the connection is created after its callers

    def _build_hub_connection(self) -> HubConnection:
        return HubConnection(
            agent=self.agent,
            profile=self.settings.uplink_profile,
            wakeup=self.wakeup,
            report_due=self.report_due,
            rng=Random(),  # noqa: S311 - for jitter, not for security
            on_mesh=self.failover.receive_relayed_datagram,
            on_call=lambda frame: self.services.calls.load().receive(frame),
            on_work=self.runtime.activate_podman_service,
            on_state=self.failover.set_uplink_state,
            proxies=self.failover.peer_hub_proxy_addresses,
        )

    def _build_reconciler(self) -> Reconciler:
        dependencies = assembly.ReconcilerDependencies(
            settings=self.settings,
            agent=self.agent,
            runtime=self.runtime,
            host=self.host,
            image_folder=lambda: self.host_checks.image_folder,
            clock=seconds_since_boot,
            wakeup=self.wakeup,
            report_due=self.report_due,
            before_start=self._before_start,
            record_job_note=self.failover.record_job_run,
            before_stop=self.network.drain,
            hub_proxy_url=lambda: self.hub.proxy_url,
        )
        reconciler = assembly.build_reconciler(dependencies)
        reconciler.puller.claim = self.services.claim_download
        reconciler.puller.bundles = self.services.bundle_sources
        return reconciler

    def _build_telemetry(self) -> MetricsReporter:
        self.custom_metrics.remove_unused_socket_folders(self.agent.ledger.deployments)
        self.custom_metrics.open_workload_sockets()  # running containers are waiting for it
        collector = MetricsCollector(
            cores=self.agent.facts.cpus,
            disk=lambda: self.host_checks.image_folder,
            observed_state=lambda: self.agent.observed,
            probes=self.reconciler.health_checks.prober.latencies,
            clock_offset=lambda: self.hub.clock_offset,
            relayed_bytes=lambda: self.failover.relayed_bytes,
            published=self.custom_metrics.take,
        )
        return MetricsReporter(
            profile=self.settings.uplink_profile,
            folder=self.device.store.private_folder,
            measure=collector.read,
            send=self.hub.send_telemetry,
            is_connected=lambda: self.hub.is_connected,
            clock=seconds_since_boot,
            wall=self.device.clock,
        )

    def _connect_network(self) -> NetworkMonitor:
        """Set up the traffic to and from other devices, and return the network's monitor."""
        overlay = OverlayNetwork(
            agent=self.agent,
            mesh=self.failover.mesh,
            port=self.settings.mesh_port,
            slot_owner=self.failover.replica_owner_id,
            wake=self.wakeup.traffic.set,
        )
        self.network.set_overlay(overlay)
        self.runtime.veths.allows_fallback = self.services.allows_network_fallback
        profile = self.settings.uplink_profile
        return NetworkMonitor(
            agent=self.agent,
            veths=self.runtime.veths,
            overlay=overlay,
            mesh=self.failover.mesh,
            relay_budget=RelayBudget(profile.mesh_budget, profile.alerts_on_mesh_budget),
            relayed_bytes=lambda: self.failover.relayed_bytes,
            clock=seconds_since_boot,
            list_written_files=self.runtime.written_files,
            request_refresh=self.wakeup.traffic.set,
            request_replan=self.wakeup.request_replan,
        )
