"""``edge-node run``: creates the daemon's components and runs their tasks.

This module makes no decisions. Its tasks are the broker connection, the reconciler,
failover, reports, telemetry and certificate renewal. Containers are children of conmon,
so they keep running when the daemon stops, restarts or is upgraded.
"""

import asyncio
import os
import shutil
import signal
import time
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Any

from msgspec import Struct, field, structs, to_builtins

from edge.blobs.stored_layers import StoredFile
from edge.documents import Report
from edge.documents.upgrades import Release
from edge.errors import EdgeError, StoreError
from edge.model import ReplicaStatus, VolumeStatus
from edge.names import Slot
from edge.placement import volumes
from edge.services import firewalls, site_dns
from node import status
from node.bundles.activation import BundleActivator
from node.bundles.context import BundleContext
from node.containers import private_folders
from node.containers.container_spec import HostSettings
from node.containers.log_config import LogLocations
from node.containers.podman_runtime import PodmanRuntime
from node.containers.stored_volumes import StoredVolume
from node.desired.agent import Agent
from node.desired.report import build_report
from node.desired.volume_inventory import VolumeInventory
from node.desired.wakeup import Wakeup
from node.device import devfs, facts, journal, nft, systemd
from node.device.cdi_watcher import CdiWatcher
from node.device.device import Device
from node.device.wallclock import ClockJumpDetector
from node.disk.monitor import DiskMonitor
from node.failover.loop import FailoverLoop
from node.failover.service import FailoverService
from node.functions.triggers import FunctionTriggers
from node.images.sharing.hooks import SharingHooks
from node.logs.activation import LogForwardingActivator
from node.network.manager import NetworkManager
from node.network.monitor import NetworkMonitor
from node.network.overlay import OverlayNetwork
from node.reboot.coordination import DowntimeCoordinator
from node.reconcile import assembly
from node.reconcile.loop import Reconciler
from node.remote.calls import RemoteCallServer
from node.replication import triggers
from node.replication.activation import ReplicationActivator
from node.settings import Settings
from node.telemetry import endpoint
from node.telemetry.collector import MetricsCollector
from node.telemetry.endpoint import CustomMetricsServer
from node.telemetry.loop import MetricsReporter
from node.upgrade.activation import UpgradeActivator
from node.upgrade.context import Downloader, UpgradeContext
from node.upgrade.exchange import Exchange
from node.uplink import spool
from node.uplink.hub_connection import HubConnection
from node.uplink.hub_proxy import HubProxy
from node.uplink.renewal import CertificateRenewer

if TYPE_CHECKING:
    from node.remote.call import RemoteCall
    from node.remote.stream import CallStream
    from node.replication.calls import CopyCommands
    from node.replication.service import ReplicationService

REPORT_DEBOUNCE = 0.02
"""Seconds that a status report is delayed, so that a burst of changes is sent together."""
REPORT_RETRY_INTERVAL = 5.0
HOUSEKEEPING_INTERVAL = 10.0
"""Seconds between periodic tasks, such as log rotation and retrying failed disk writes."""
DEVICE_INFO_REFRESH_DELAY = 5.0
"""Seconds by which the scan of hardware and open ports is postponed during a deploy."""
PODMAN_RECHECK_INTERVAL = 10.0
"""Seconds between checks of Podman while it is unable to run containers."""
FIREWALL_CHECK_INTERVAL, FIREWALL_RECHECK_INTERVAL = 300.0, 30.0
"""Seconds between checks of the host firewall: normally, and while it blocks containers."""


def run(device: Device, settings: Settings) -> int:
    """Run the device daemon until SIGTERM or SIGINT, and return the exit code."""
    asyncio.run(_Daemon(device, settings).serve())
    return 0


def seconds_since_boot() -> float:
    """Return seconds since boot, sleep included; never jumps with the wall clock."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class _Counters(Struct, kw_only=True):
    """The boot and sequence numbers that order status reports; ``boot`` is 0 until saved."""

    boot: int = 0
    seq: int = 0
    instance: str = field(default_factory=lambda: os.urandom(8).hex())

    def next(self) -> int:
        self.seq += 1
        return self.seq


class _Daemon:
    """One run of the daemon, with its components wired together."""

    def __init__(self, device: Device, settings: Settings) -> None:
        self.device = device
        self.settings = settings
        self.wakeup, self.report_due, self.send_due = Wakeup(), asyncio.Event(), asyncio.Event()
        self.site_changed = asyncio.Event()
        self.counters = _Counters()
        self._has_read_facts = False
        """Whether the first scan of the device's hardware and open ports has run."""
        self._facts_later: asyncio.TimerHandle | None = None
        settings.run.mkdir(mode=0o711, parents=True, exist_ok=True)
        clock = ClockJumpDetector(device.clock() - seconds_since_boot())
        self.disks = DiskMonitor(settings)
        self.agent = Agent(
            device=device,
            evicted=self.disks.evicted,
            journal=journal.load(settings.state / status.EVENTS_FILE),
            facts=facts.collect_facts(settings.state),
            detect_clock_jump=lambda: clock.detect_jump(device.clock(), seconds_since_boot()),
        )
        self.agent.problems.on_change = self.report_due.set
        self.image_folder = settings.state
        """Podman's image folder; the state folder until Podman has reported it."""
        self.hotplug = devfs.HotplugWatcher(devfs.host_dev_folder())
        self.host = self._build_host_config()
        self.custom_metrics = CustomMetricsServer(settings.state / endpoint.SOCKETS_FOLDER)
        private = private_folders.private_folders_from_settings(settings)
        self.agent.intake.local_check = private.check_deployment_mounts
        self.runtime = PodmanRuntime(settings.podman, self.host, private, device.decrypt_secrets)
        self.cdi = CdiWatcher(self.runtime.info)
        self.volumes = VolumeInventory(settings.state, self._list_volumes, self._reset_init_jobs)
        self.network = NetworkManager(self.agent, self.runtime, self.wakeup.traffic)
        self.network.dns.on_lan_status = self.report_due.set
        self.replication = ReplicationActivator(self._build_replication)
        self.failover = self._build_failover()
        self.calls = self._build_call_server()
        self.hub = HubConnection(
            agent=self.agent,
            profile=settings.uplink_profile,
            wakeup=self.wakeup,
            report_due=self.report_due,
            rng=Random(),  # noqa: S311 - for jitter, not for security
            on_mesh=self.failover.mesh.receive_via_mqtt_broker,
            on_call=self.calls.handle_incoming_frame,
            on_work=self.runtime.activate_podman_service,
            on_state=self.failover.set_uplink_state,
            proxies=self.failover.peer_hub_proxy_addresses,
        )
        self.reconciler = self._build_reconciler()
        runs = self.reconciler.runs
        self.functions = FunctionTriggers(
            agent=self.agent, runs=runs, traffic=self.network, changed=self.wakeup.functions
        )
        self.telemetry = self._build_telemetry()
        self.renewal = CertificateRenewer(agent=self.agent, link=self.hub, settings=settings)
        self.bundles = self._build_bundles()
        self.hub_proxy = self._build_hub_proxy()
        self.upgrades = self._build_upgrades()
        self.log_forwarding = LogForwardingActivator(
            self.agent, self.host.logs, seconds_since_boot, self.report_due.set
        )

    def _build_failover(self) -> FailoverService:
        return FailoverService(
            agent=self.agent,
            runtime=self.runtime,
            settings=self.settings,
            wakeups=self.wakeup,
            report_due=self.report_due,
            status_due=self.site_changed,
            accept_documents=self._receive_documents,
            load_data_rules=self.replication.load_if_needed,
        )

    def _build_replication(self, loop: FailoverLoop) -> "ReplicationService":
        from node.replication.service import ReplicationService  # saves memory

        def on_volumes_changed() -> None:
            self._report_volumes()
            self.wakeup.request_container_refresh()

        return ReplicationService(
            loop, self.settings, lambda: self.hub.is_connected, on_volumes_changed
        )

    def _copy_commands(self) -> "CopyCommands":
        from node.replication.calls import CopyCommands  # saves memory

        return CopyCommands(self.replication.load(self.failover.failover_loop))

    def _handle_local_request(self) -> None:
        """Handle what `edge-node import` or `edge-node promote` has left for the daemon."""
        if (self.settings.run / triggers.PROMOTE_REQUEST_FILE).exists():
            self._copy_commands().answer_local_promotion(self.settings.run)
        else:
            self.bundles.handle_import()

    def _build_upgrades(self) -> UpgradeActivator:
        exchange, puller = Exchange(self.settings), self.reconciler.puller

        def downloader() -> Downloader:
            from node.upgrade.download import ReleaseDownloader  # saves memory

            return ReleaseDownloader(
                exchange=exchange,
                hubs=puller.hubs,
                claim=puller.claim,
                emit_event=self.agent.emit_event,
            )

        def downtime() -> DowntimeCoordinator:
            from node.reboot.coordinator import Coordinator  # saves memory

            upgrade, prober = self.agent.ledger.upgrade, self.reconciler.health_checks.prober
            target = str(upgrade.target if upgrade else 0)
            return Coordinator(
                failover=self.failover, prober=prober, purpose="upgrade", request=target
            )

        async def test_system(names: Collection[str] | None) -> dict[str, str]:
            from node.upgrade import system_tests  # saves memory

            return await asyncio.to_thread(system_tests.run_tests, names)

        context = UpgradeContext(
            agent=self.agent,
            exchange=exchange,
            hub=self.hub,
            downtime=downtime,
            downloader=downloader,
            test_system=test_system,
            statuses=self._statuses,
            neighbours=lambda: sum(
                e.state == "alive" for e in self.failover.mesh.view.peers.values()
            ),
            is_hub_proxy=lambda: self.hub_proxy.is_listening,
            on_status_change=self.report_due.set,
            clock=seconds_since_boot,
        )
        return UpgradeActivator(context, seconds_since_boot())

    def _build_hub_proxy(self) -> HubProxy:
        """Return the proxy for neighbours, and set up image sharing, which uses the same port."""

        def find_release_blobs(release: Release) -> dict[str, StoredFile]:
            from node.upgrade import local_blobs  # saves memory

            return local_blobs.find_blobs(Exchange(self.settings), release)

        sharing = SharingHooks(
            self.agent,
            self.failover.mesh,
            lambda: self.image_folder,
            self.bundles.sources,
            find_release_blobs,
        )
        self.reconciler.puller.claim = sharing.claim
        self.failover.message_handlers.append(sharing.handle_message)
        self.failover.view_listeners.append(sharing.handle_view_change)

        async def accept(first: bytes, reader: asyncio.StreamReader, descriptor: int) -> None:
            if first == triggers.CONNECTION_PREFIX:
                self.replication.load(self.failover.failover_loop).accept(descriptor)
            else:
                await sharing.accept(reader, descriptor)

        return HubProxy(agent=self.agent, port=self.settings.mesh_port, accept_non_tls=accept)

    def _build_bundles(self) -> BundleActivator:
        context = BundleContext(
            agent=self.agent,
            settings=self.settings,
            mesh=self.failover.mesh,
            statuses=self._statuses,
            build_report=self._build_report,
            on_desired_change=self._handle_desired_change,
            on_new_images=self.reconciler.puller.retry_failed_pulls,
            on_status_change=self.site_changed.set,
        )
        bundles = BundleActivator(context)
        self.reconciler.puller.bundles = bundles.sources
        self.failover.message_handlers.append(bundles.handle_message)
        self.failover.view_listeners.append(bundles.wake)
        return bundles

    def _handle_desired_change(self) -> None:
        self.wakeup.request_container_refresh()
        self.wakeup.site.set()
        self.report_due.set()

    def _build_host_config(self) -> HostSettings:
        state, run = self.settings.state, self.settings.run
        return HostSettings(
            fleet=self.device.ledger.fleet,
            node=self.device.name,
            architecture=self.agent.facts.architecture,
            secrets=str(run / "secrets"),
            logs=LogLocations(str(state / "logs"), str(run / "logs")),
            unlimited=self.agent.facts.unlimited,
            metrics_folder=str(state / endpoint.SOCKETS_FOLDER),
            networks=str(state / "network"),
            files=str(state / "files"),
            outputs_folder=str(state / "handed"),
        )

    def _receive_documents(self, bundle: bytes) -> None:
        self.hub.receive_documents(bundle)  # the connection is created after its callers

    async def serve(self) -> None:
        """Run all tasks until a signal ends them."""
        stopped = asyncio.Event()
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, stopped.set)
        self.failover.open()
        self.upgrades.wake()
        network_monitor = self._connect_network()
        loop.add_signal_handler(signal.SIGUSR1, self.failover.leave)
        loop.add_signal_handler(signal.SIGUSR2, self._handle_local_request)
        await self.runtime.preload_client_library()  # or the first deploy would wait for imports
        await self.network.create_nftables_table(self.settings.hooks)
        await self._check_cdi()  # before the first report, which would withdraw the names
        await self._check_firewall()
        self._check_process_limits()
        self._count_start()
        text = f"edge-node started (start {self.counters.boot})"
        self.agent.emit_event("started", self.device.name, text)
        async with asyncio.TaskGroup() as group:
            tasks = [
                group.create_task(each)
                for each in (
                    self.hub.run(),
                    self.calls.run(self.hub),
                    self.reconciler.run(),
                    self.reconciler.storage.run(),
                    self.disks.run(self.agent, self._handle_desired_change, seconds_since_boot),
                    self.reconciler.runs.outputs.run(self.wakeup.request_replan),
                    self.failover.run(self.hub),
                    self.network.run(),
                    network_monitor.run(),
                    self.functions.run(),
                    self._check_podman(),
                    self._watch_firewall(),
                    self._write_status_loop(),
                    self._report_loop(),
                    self.telemetry.run(),
                    self.custom_metrics.run(),
                    self.renewal.run(),
                    self.bundles.run(),
                    self.upgrades.run(),
                    self._housekeeping(),
                    self.log_forwarding.run(has_copies=self.runtime.logs.has_collector_folders()),
                    systemd.ping_watchdog(),
                    self.hub_proxy.run(),
                )
            ]
            await stopped.wait()
            await self.hub.announce_offline()
            for task in tasks:
                task.cancel()
        self.failover.close()
        with suppress(StoreError):  # at worst, the hub gets some events twice
            self.agent.journal.save_last_sent_sequence()

    def _check_process_limits(self) -> None:
        if "pids" in self.host.unlimited:
            text = "cannot enforce process limits: the kernel has no pids cgroup controller"
            self.agent.emit_event("weak", "kernel", text)
            advice = f"boot {self.device.name} with a kernel that has CONFIG_CGROUP_PIDS"
            self.agent.problems.report("process-limits", text, advice, is_limitation=True)

    def _count_start(self) -> bool:
        """Increment the on-disk counter that orders status reports; return True once saved.

        It is called at startup, and again if the disk was restored from a backup and the hub knows
        a higher value. A failed write only delays status reports.
        """
        if self.counters.boot <= self.hub.hub_boot_number:
            try:
                self.counters.boot = self.device.store.next_boot_number(self.hub.hub_boot_number)
            except StoreError as error:
                self.agent.emit_event("failed", "store", str(error))
        return self.counters.boot > 0

    async def _check_podman(self) -> None:
        """Find Podman's image folder, and check that it can run containers.

        The check repeats while it fails, because an administrator may install a fix.
        """
        warning = ""
        while True:
            self.reconciler.observation_failed.clear()
            try:
                info = await self.runtime.info()
            except EdgeError as error:
                problem = str(error)
            else:
                problem = facts.find_podman_problem(info, self.host.architecture, shutil.which)
                self._set_image_folder(Path(info["store"]["graphRoot"]))
                facts.report_storage_limitation(info, self.agent.problems)
                if not warning and (warning := facts.rootless_warning(info)):
                    self.agent.emit_event("weak", "podman", warning)
                    summary, _, advice = warning.partition("; ")
                    self.agent.problems.report("rootless", summary, advice, is_limitation=True)
            if problem != self.agent.facts.trouble:
                self.agent.facts = structs.replace(self.agent.facts, trouble=problem)
                self.wakeup.site.set()  # neighbours need to know if it can take over
                self.report_due.set()
            if problem:
                await asyncio.sleep(PODMAN_RECHECK_INTERVAL)
            else:
                await self.reconciler.observation_failed.wait()

    async def _watch_firewall(self) -> None:
        """Periodically check for a firewall that blocks the containers' traffic."""
        while True:
            is_blocking = self.agent.facts.firewall or self.network.dns.lan_status == "firewall"
            is_urgent = is_blocking or not self.runtime.veths.is_ready
            interval = FIREWALL_RECHECK_INTERVAL if is_urgent else FIREWALL_CHECK_INTERVAL
            await asyncio.sleep(interval)
            await self._check_firewall()

    async def _check_firewall(self) -> None:
        """Put new containers on Podman's network while a host firewall blocks Tutti's network."""
        if self.runtime.veths.is_ready:
            ruleset = await asyncio.to_thread(nft.list_ruleset)
            blocker = firewalls.blocking_firewall(ruleset)
            self.network.dns.is_lan_blocked = firewalls.drops_lan_dns(ruleset)
            self.runtime.veths.is_blocked = firewalls.blocks_forwarding(blocker)
            if blocker != self.agent.facts.firewall:
                self.agent.facts = structs.replace(self.agent.facts, firewall=blocker)
                self.report_due.set()

    def _set_image_folder(self, store: Path) -> None:
        """Record the image folder, whose disk is checked before a pull."""
        if store.is_dir() and store != self.image_folder:  # it may be hidden by the sandbox
            self.image_folder = store
            self.disks.set_store(store)
            self.wakeup.request_replan()

    async def _write_status_loop(self) -> None:
        """Keep the status file up to date, independently of the hub connection."""
        while True:
            await self._wait_for_report(self.report_due, self.site_changed)
            await asyncio.sleep(REPORT_DEBOUNCE)
            is_for_hub = self.report_due.is_set() or not self.site_changed.is_set()
            self.report_due.clear()
            self.site_changed.clear()
            self._write_status()
            self.bundles.wake()
            self.upgrades.wake()
            if is_for_hub:
                self.send_due.set()

    async def _report_loop(self) -> None:
        """Send a status report to the hub after every change, and periodically."""
        while True:
            await self._wait_for_report(self.send_due, self.hub.reconnected)
            self.send_due.clear()
            if self.hub.reconnected.is_set():
                self.hub.reconnected.clear()
                await self.hub.announce_online()
            if not self.hub.is_connected:
                await self._read_volumes()  # their history must include failovers without the hub
            elif not await self._send_report():
                await asyncio.sleep(REPORT_RETRY_INTERVAL)
                self.send_due.set()
            await self.hub.send_requested_documents()
            await self.hub.send_events()

    async def _wait_for_report(self, *events: asyncio.Event) -> None:
        """Wait until something has changed, or until a periodic status report is due."""
        waiting = [asyncio.ensure_future(event.wait()) for event in events]
        interval = self.settings.uplink_profile.report_every
        try:
            await asyncio.wait(waiting, timeout=interval, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in waiting:
                task.cancel()

    async def _send_report(self) -> bool:
        report = await self._build_report()
        return report is not None and await self.hub.send_report(report)

    async def _build_report(self) -> Report | None:
        """Return the next status report, or None while its counter cannot be saved."""
        if not self._count_start():
            return None
        stored = await self._read_volumes()
        self._refresh_facts()
        report = build_report(
            self.agent,
            counter=(self.counters.boot, self.counters.next()),
            instance=self.counters.instance,
            address=self.hub.local_ip_address,
            replicas=self._statuses(),
            neighbours=self.failover.failover_loop.neighbour_statuses(),
            active_features=(
                *site_dns.encode_status(self.network.dns.lan_status),
                *self.failover.active_features(),
                *self.upgrades.boot_features,
            ),
            upgrade=self.upgrades.status,
        )
        return structs.replace(report, volumes=stored, data=self.replication.statuses())

    async def _list_volumes(self) -> tuple[StoredVolume, ...]:
        return await self.runtime.volumes(self.agent.ledger.deployments.values())

    async def _read_volumes(self) -> tuple[VolumeStatus, ...] | None:
        observed = self.agent.observed
        secrets = self.agent.device.secret_versions()  # a seed may include secrets
        return await self.volumes.read(
            self.agent.ledger.deployments,
            {slot: place.term for slot, place in self.agent.assigned.items()},
            observed.containers,
            activity=({each.id for each in observed.containers}, observed.statuses, secrets),
            now=seconds_since_boot(),
        )

    def _report_volumes(self) -> None:
        self.volumes.invalidate()
        self.replication.invalidate_volumes()
        self.report_due.set()

    def _reset_init_jobs(self, removed: VolumeStatus) -> None:
        """Let the one-time jobs that populate a volume run again after that volume is removed."""
        if self.replication.is_replacing(removed.deployment, removed.volume):
            return  # a migration must not run again on data that an operator has just restored
        deployment = self.agent.ledger.deployments.get(removed.deployment)
        workloads = deployment.workloads if deployment else ()
        for job in volumes.volume_init_jobs(workloads, removed.volume):
            self.reconciler.runs.forget_job_runs(removed.deployment, job)

    def _refresh_facts(self) -> None:
        """Re-read the device's hardware and open ports; postpone it while containers change.

        With many open ports this takes 20 ms, which would delay a deploy.
        """
        if self.reconciler.is_busy and self._has_read_facts:
            if self._facts_later is None:
                loop = asyncio.get_running_loop()
                self._facts_later = loop.call_later(DEVICE_INFO_REFRESH_DELAY, self._report_facts)
            return
        if self._facts_later is not None:
            self._facts_later.cancel()
        self._facts_later, self._has_read_facts = None, True
        with suppress(EdgeError):  # keep the previous facts
            current = facts.collect_facts(self.image_folder, self.reconciler.published_host_ports)
            before = self.agent.facts
            current = structs.replace(current, trouble=before.trouble, firewall=before.firewall)
            current = self.cdi.add_to_facts(current)
            self.agent.facts = facts.ignore_small_free_disk_change(before, current)

    def _report_facts(self) -> None:
        """Perform the postponed hardware and port scan, and report only if it finds a change."""
        self._facts_later, before = None, self.agent.facts
        self._refresh_facts()
        if self.agent.facts != before:
            self.report_due.set()

    def _statuses(self) -> tuple[ReplicaStatus, ...]:
        """Return the status of every replica assigned to this device."""
        statuses = self.failover.failover_loop.permits.annotate(self.reconciler.statuses)
        statuses = self.replication.annotate(self.reconciler.secrets.annotate(statuses))
        statuses = self.log_forwarding.annotate(statuses)
        return (*statuses, *self.agent.intake.rejected_statuses(statuses))

    async def _before_start(self, slot: Slot, container: str, note: str) -> None:
        self.custom_metrics.open_workload_sockets()  # before the container connects to it
        self.log_forwarding.wake()
        await self.failover.check_container_may_start(slot, container, note)
        await self.network.route_traffic_to_container(slot, container)

    def _build_telemetry(self) -> MetricsReporter:
        self.custom_metrics.remove_unused_socket_folders(self.agent.ledger.deployments)
        self.custom_metrics.open_workload_sockets()  # running containers are waiting for it
        collector = MetricsCollector(
            cores=self.agent.facts.cpus,
            disk=lambda: self.image_folder,
            observed_state=lambda: self.agent.observed,
            probes=self.reconciler.health_checks.prober.latencies,
            clock_offset=lambda: self.hub.clock_offset,
            published=self.custom_metrics.take,
        )
        return MetricsReporter(
            profile=self.settings.uplink_profile,
            folder=self.settings.state,
            measure=collector.read,
            send=self.hub.send_telemetry,
            is_connected=lambda: self.hub.is_connected,
            clock=seconds_since_boot,
            wall=self.device.clock,
        )

    async def _housekeeping(self) -> None:
        """Periodically rotate logs, detect hotplug and clock jumps, and retry failed writes.

        Reconnects to the hub if its address changed, or if it must resend config that was lost to a
        failed write or wrongly rejected before a clock jump.
        """
        while True:
            # Aligned with the health checks (`health`), so the device wakes up once.
            elapsed = seconds_since_boot() % HOUSEKEEPING_INTERVAL
            await asyncio.sleep(HOUSEKEEPING_INTERVAL - elapsed)
            self._check_hotplug()
            await self._check_cdi()
            self.runtime.logs.rotate()
            self.log_forwarding.wake()
            self.agent.handle_clock_jump()
            self.failover.exchange.start_sync_if_due(has_hub=self.hub.is_connected)
            if learned := spool.read_and_delete_documents(self.settings.run):
                self.hub.receive_documents(learned)
            needs_resend = self.agent.retry_after_store_error()
            if needs_resend:
                self.wakeup.request_container_refresh()
            if needs_resend or self.hub.needs_reconnect:
                await self.hub.reconnect()

    def _check_hotplug(self) -> None:
        """Report hotplugged devices, and wake the containers that wait for them."""
        if self.hotplug.has_changed():
            self.report_due.set()
            self.wakeup.request_container_refresh()

    async def _check_cdi(self) -> None:
        """Report changed CDI names, and emit an event for each newly unusable spec."""
        known = self.cdi.problems
        if await self.cdi.refresh(seconds_since_boot()):
            self.agent.facts = self.cdi.add_to_facts(self.agent.facts)
            self.report_due.set()
            for problem in self.cdi.problems:
                if problem not in known:
                    self.agent.emit_event("weak", "cdi", problem)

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
        self.runtime.veths.allows_fallback = self.upgrades.allows_network_fallback
        return NetworkMonitor(
            agent=self.agent,
            veths=self.runtime.veths,
            overlay=overlay,
            clock=seconds_since_boot,
            list_written_files=self.runtime.written_files,
            request_refresh=self.wakeup.traffic.set,
            request_replan=self.wakeup.request_replan,
        )

    def _build_call_server(self) -> RemoteCallServer:
        exchange = Exchange(self.settings)

        async def reboot(call: "RemoteCall", stream: "CallStream") -> None:
            from node.upgrade import reboot_call  # saves memory

            prober = self.reconciler.health_checks.prober
            await reboot_call.serve(call, stream, self.upgrades, self.failover, prober)

        return RemoteCallServer(
            agent=self.agent,
            runtime=self.runtime,
            host=self.host,
            podman=self.settings.podman,
            status=self._status,
            traffic=self.network,
            runs=lambda: self.reconciler.runs,
            reconciler=lambda: self.reconciler,
            on_volumes_changed=self._report_volumes,
            reboot=reboot,
            copies=self._copy_commands,
            has_copies=lambda: self.replication.service is not None,
            failure_log=exchange.failure_log,
            pause_folder=self.settings.pause_folder,
            clock=seconds_since_boot,
        )

    def _build_reconciler(self) -> Reconciler:
        dependencies = assembly.ReconcilerDependencies(
            settings=self.settings,
            agent=self.agent,
            runtime=self.runtime,
            host=self.host,
            image_folder=lambda: self.image_folder,
            clock=seconds_since_boot,
            wakeup=self.wakeup,
            report_due=self.report_due,
            before_start=self._before_start,
            record_job_note=self.failover.record_job_run,
            before_stop=self.network.drain,
            hub_proxy_url=lambda: self.hub.proxy_url,
        )
        return assembly.build_reconciler(dependencies)

    def _status(self) -> dict[str, Any]:
        current = status.build_status(self.agent, self.hub.state, self._statuses())
        current |= {"pid": os.getpid(), "site_view": self.failover.status()}
        own = self.agent.facts
        current |= {
            "trouble": own.trouble,
            "firewall": own.firewall,
            "problems": to_builtins(self.agent.problems.current()),
            "bundle": self.bundles.status(),
            "upgrade": to_builtins(self.upgrades.status),
        }
        return current | {"written_at": seconds_since_boot()}

    def _write_status(self) -> None:
        with suppress(OSError):  # the run folder is full; secrets matter more
            status.write(self.settings.run, self._status())
