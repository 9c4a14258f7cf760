"""The daemon's optional services: when each is needed, and how it is created.

Every lazy import saves memory on the devices that do not use that feature.
"""

import asyncio
from collections.abc import Collection, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from pathlib import Path
from typing import Any, Protocol

from edge.blobs.stored_layers import StoredFile
from edge.documents import Report
from edge.documents.upgrades import Release, UpgradeStatus
from edge.model import ReplicaStatus
from edge.model.encryption import EncryptionStatus
from node.bundles import context as bundle_context
from node.containers.container_spec import HostSettings
from node.containers.podman_api import PodmanApi
from node.containers.podman_runtime import PodmanRuntime
from node.containers.private_folders import PrivateFolders
from node.desired.agent import Agent
from node.desired.wakeup import Wakeup
from node.device import systemd
from node.disk.journal_mapping import JournalMapping
from node.failover.service import FailoverService
from node.functions.subscriptions import SubscriptionFactory
from node.host_checks import HostChecks
from node.images.hub_source import hub_sources
from node.images.source_config import SHARING_PREFIX, Claim, SourceConfig
from node.lazy_service import LazyService, OptionalService, WakeReason
from node.network import link_checks, peers
from node.network.manager import NetworkManager
from node.reconcile.loop import Reconciler
from node.replication import triggers as replication_triggers
from node.rollout.update_clock import HubTime
from node.settings import NETWORK_TRIAL_FILE, PODMAN_ENVIRONMENT_FILE, READINGS_FOLDER, Settings
from node.telemetry.loop import MetricsReporter
from node.unlocking import triggers as unlock_triggers
from node.upgrade import triggers as upgrade_triggers
from node.upgrade.exchange import Exchange
from node.upgrade.triggers import UpdaterWatcher
from node.uplink.hub_connection import HubConnection
from node.uplink.hub_proxy import HubProxy
lazy from node.backup.manager import BackupManager
lazy from node.backup.podman_host import PodmanResticHost
lazy from node.bundles.service import BundleService
lazy from node.busy.service import BusyService
lazy from node.disk.encryption_monitor import EncryptionMonitor
lazy from node.floating.service import FloatingAddressService
lazy from node.images.podman_proxy import PodmanProxyService
lazy from node.images.sharing.service import SharingService
lazy from node.leader.endpoint import LeaderSockets
lazy from node.logs.forwarding.service import LogForwarder
lazy from node.network_trial import NetworkTrialService
lazy from node.readings.collect import ReadingCollector
lazy from node.readings.service import ReadingsService
lazy from node.reboot.coordinator import Coordinator
lazy from node.remote.call import HandlerContext, RemoteCall
lazy from node.remote.dispatcher import CallDispatcher
lazy from node.remote.stream import CallStream
lazy from node.replication.runtime.calls import CopyCommands
lazy from node.replication.runtime.service import ReplicationService
lazy from node.runs.clock import has_ntp_time
lazy from node.unlocking import lan as lan_unlocking
lazy from node.unlocking.context import UnlockContext
lazy from node.unlocking.locked import UnlockService
lazy from node.unlocking.slot_keeper import SlotKeeper
lazy from node.upgrade import local_blobs, reboot_call, system_tests
lazy from node.upgrade.context import UpgradeContext
lazy from node.upgrade.download import ReleaseDownloader
lazy from node.upgrade.service import UpgradeService
lazy from node.uplink.hub_time import HubTimeService
lazy from node.uplink.proxy_limits import ProxyLimitsService


class StatusSource(Protocol):
    """The part of `node.reporter.StatusReporter` that services use."""

    def replica_statuses(self) -> tuple[ReplicaStatus, ...]: ...
    def local_status(self) -> dict[str, Any]: ...
    def report_volumes(self) -> None: ...
    async def build_report(self) -> Report | None: ...


class DaemonParts(Protocol):
    """The components that every daemon has."""

    settings: Settings
    agent: Agent
    system_journal: JournalMapping
    wakeup: Wakeup
    report_due: asyncio.Event
    status_due: asyncio.Event
    """Set after a change that concerns the status file, but not the hub."""
    host: HostSettings
    host_checks: HostChecks
    runtime: PodmanRuntime
    private_folders: PrivateFolders
    network: NetworkManager
    failover: FailoverService
    hub: HubConnection
    hub_proxy: HubProxy
    hub_time: HubTime
    reconciler: Reconciler
    telemetry: MetricsReporter

    @property
    def reporter(self) -> StatusSource: ...
    def handle_desired_change(self) -> None: ...
    def clock(self) -> float:
        """Return the seconds since boot."""


class ServiceRegistry:
    """Holds the optional services, and passes the daemon's events and requests to them."""

    _tasks: asyncio.TaskGroup

    def __init__(self, daemon: DaemonParts, exchange: Exchange) -> None:
        """Declare the services. The daemon's loops need not exist yet."""
        agent = daemon.agent
        self._daemon = daemon
        self._is_locked = agent.device.is_locked
        self._started_at = daemon.clock()
        self._exchange = exchange
        self._updater = UpdaterWatcher(agent, self._exchange, daemon.report_due.set)
        self._checked_documents: object = None
        staging = agent.device.store.private_folder / bundle_context.STAGING_FOLDER
        self.bundles = LazyService(
            self._create_bundles,
            is_needed=lambda: bundle_context.is_needed(agent, daemon.failover.mesh.view),
            has_stored_state=staging.exists,
            wakes_on=("status", "neighbours"),
        )
        self.upgrades = LazyService(
            self._create_upgrades,
            is_needed=self._updater.check_for_upgrade,
            wakes_on=("startup", "status"),
            runs_while_locked=True,
        )
        self.replication = LazyService(
            self._create_replication,
            is_needed=self._needs_replication,
            has_stored_state=self._has_replication_state,
            wakes_on=("failover",),
            runs_while_locked=True,
        )
        self._declare_workload_services(daemon)
        self.lan_diagnosis = LazyService(
            self._create_lan_diagnosis,
            is_needed=self._needs_lan_diagnosis,
            wakes_on=("status", "timer"),
            runs_while_locked=True,
        )
        self._declare_uplink_services(daemon)
        self.encryption_monitor = self._declare_encryption_monitor()
        self._declare_unlocking_services()
        self.busy = self._declare_busy()
        self.leader_sockets = self._declare_leader_sockets()
        self.sharing = LazyService(self._create_sharing, wakes_on=("neighbours",))
        self.backups = LazyService(self._create_backups)
        self.calls = LazyService(self._create_call_dispatcher, runs_while_locked=True)
        self._all: list[LazyService[Any]] = [
            each
            for each in vars(self).values()
            if isinstance(each, LazyService) and (each.runs_while_locked or not self._is_locked)
        ]

    def _declare_workload_services(self, daemon: DaemonParts) -> None:
        agent = daemon.agent
        self.log_forwarding = LazyService(
            self._create_log_forwarder,
            is_needed=lambda: any(each.workload.logs_from for each in agent.replicas()),
            has_stored_state=daemon.runtime.logs.has_collector_folders,
            wakes_on=("container-start", "timer"),
        )
        self.floating_address = LazyService(
            self._create_floating_address,
            is_needed=lambda: bool(peers.floating_address(agent.ledger)),
            wakes_on=("startup", "status", "neighbours"),
        )
        self.readings = LazyService(
            self._create_readings,
            is_needed=lambda: any(each.workload.alerts for each in agent.replicas()),
            has_stored_state=self._has_readings,
            wakes_on=("status", "timer"),
        )
        self.collector = LazyService(
            self._create_collector,
            is_needed=lambda: any(each.workload.collect for each in agent.replicas()),
            wakes_on=("status", "container-start", "timer"),
        )

    def _declare_uplink_services(self, daemon: DaemonParts) -> None:
        self.hub_time = LazyService(
            self._create_hub_time,
            is_needed=lambda: daemon.hub_time.is_wanted,
            wakes_on=("status", "timer"),
            runs_while_locked=True,
        )
        self.podman_proxy = LazyService(
            self._create_podman_proxy,
            is_needed=lambda: daemon.agent.device.proxy is not None,
            has_stored_state=(daemon.settings.run / PODMAN_ENVIRONMENT_FILE).exists,
            wakes_on=("startup", "status"),
            runs_while_locked=True,
        )
        self.proxy_limits = LazyService(
            self._create_proxy_limits,
            is_needed=lambda: daemon.agent.device.proxy is not None,
            wakes_on=("timer",),
            runs_while_locked=True,
        )
        self.network_trials = LazyService(
            self._create_network_trials,
            has_stored_state=self._has_network_trial,
            runs_while_locked=True,
        )

    async def run(self) -> None:
        """Run each service once it is loaded, until cancelled."""
        async with asyncio.TaskGroup() as self._tasks:
            for service in self._all:
                self._tasks.create_task(systemd.delay_crash(service.run()))
            await upgrade_triggers.poll_after_startup(self.upgrades.wake)
            await asyncio.Event().wait()  # remote calls add their tasks to the group

    def wake(self, reason: WakeReason) -> None:
        for service in self._all:
            if reason in service.wakes_on:
                service.wake()

    def loaded(self) -> Iterator[OptionalService]:
        return (each.loaded for each in self._all if each.loaded)

    def handle_message(self, device: str, body: bytes) -> bool:
        """Handle a neighbour's message; return False if it is for none of the services."""
        if body.startswith(SHARING_PREFIX) and not self._is_locked:
            self.sharing.load()
        return any(each.handle_message(device, body) for each in self.loaded())

    async def accept(self, first: bytes, reader: asyncio.StreamReader, descriptor: int) -> None:
        """Take over a neighbour's connection whose first byte was not that of TLS."""
        if first == replication_triggers.CONNECTION_PREFIX:
            self.replication.load().accept(descriptor)
        elif first == unlock_triggers.CONNECTION_PREFIX:
            await lan_unlocking.answer(self._daemon.agent, reader, descriptor)
        elif self.sharing.loaded:  # otherwise nothing was offered
            await self.sharing.loaded.accept(reader, descriptor)

    def handle_local_request(self) -> None:
        """Handle what `edge-node import` or `edge-node promote` has left for the daemon."""
        run = self._daemon.settings.run
        if (run / replication_triggers.PROMOTE_REQUEST_FILE).exists():
            self._create_copy_commands().answer_local_promotion(run)
        elif not self._is_locked:
            self.bundles.load().wake()

    def claim_download(self, claim: Claim) -> AbstractAsyncContextManager[Sequence[SourceConfig]]:
        """Implement `ClaimHook`."""
        if self._is_locked or not self._daemon.failover.mesh.view.peers:
            return nullcontext(())
        return self.sharing.load().claim(claim)

    def bundle_sources(self, image_key: str, reader: str = "") -> Sequence[SourceConfig]:
        """Return the bundle if it has an image, and if the neighbour ``reader`` may read it."""
        return self.bundles.loaded.sources(image_key, reader) if self.bundles.loaded else ()

    def upgrade_status(self) -> UpgradeStatus | None:
        """Return the status to report; None if the device has no updater."""
        return self.upgrades.loaded.status if self.upgrades.loaded else self._updater.idle_status

    def encryption_status(self) -> EncryptionStatus | None:
        """Return the status to report; None if the device is not encrypted."""
        service = self.unlocking.loaded or self.key_slots.loaded
        return service.status if service else None

    def allows_network_fallback(self) -> bool:
        """Return whether a new container may use Podman's network."""
        return not self.upgrades.loaded or self.upgrades.loaded.allows_network_fallback()

    def _declare_encryption_monitor(self) -> LazyService[OptionalService]:
        daemon = self._daemon
        return LazyService(
            lambda: EncryptionMonitor(daemon.agent, daemon.settings, daemon.clock),
            is_needed=lambda: daemon.agent.device.is_encrypted,
            wakes_on=("startup", "timer"),
            runs_while_locked=True,
        )

    def _declare_unlocking_services(self) -> None:
        device = self._daemon.agent.device
        self.unlocking = LazyService(
            lambda: UnlockService(self._create_unlock_context()),
            is_needed=lambda: device.is_locked,
            wakes_on=("startup", "status", "timer"),
            runs_while_locked=True,
        )
        self.key_slots = LazyService(
            self._create_slot_keeper,
            is_needed=lambda: device.is_encrypted,
            wakes_on=("startup", "status", "neighbours", "timer"),
        )

    def _create_unlock_context(self) -> UnlockContext:
        daemon = self._daemon
        return UnlockContext(
            agent=daemon.agent,
            settings=daemon.settings,
            mesh=daemon.failover.mesh,
            hub=daemon.hub,
            on_status_change=daemon.report_due.set,
        )

    def _create_slot_keeper(self) -> SlotKeeper:
        keeper = SlotKeeper(self._create_unlock_context(), self._daemon.clock)
        self._daemon.failover.find_unlock_blocker = keeper.find_reboot_blocker
        return keeper

    def _declare_busy(self) -> LazyService[BusyService]:
        def is_needed() -> bool:
            revisions = self._daemon.agent.revisions.values()
            return any(e.can_delay_updates for each in revisions for e in each.workloads)

        return LazyService(self._create_busy, is_needed=is_needed, wakes_on=("startup", "failover"))

    def _create_busy(self) -> BusyService:
        daemon = self._daemon
        return BusyService(
            daemon.agent,
            daemon.failover.mesh,
            lambda: daemon.reconciler.health_checks.prober,
            daemon.clock,
            daemon.handle_desired_change,
        )

    def _declare_leader_sockets(self) -> LazyService[OptionalService]:
        return LazyService(
            self._create_leader_sockets,
            is_needed=lambda: any(each.workload.leader for each in self._daemon.agent.replicas()),
            wakes_on=("failover",),
        )

    def _create_leader_sockets(self) -> OptionalService:
        coordinator = self._daemon.failover.failover_loop.load_leaders()
        return LeaderSockets(Path(self._daemon.host.leader_folder), coordinator)

    def _has_lan_symptom(self) -> bool:
        daemon = self._daemon
        uptime = daemon.clock() - self._started_at
        view = daemon.failover.mesh.view
        return link_checks.has_lan_symptom(view, uptime, has_hub=daemon.agent.has_uplink)

    def _needs_lan_diagnosis(self) -> bool:
        view = self._daemon.failover.mesh.view
        return self._has_lan_symptom() or link_checks.has_gossiped_lan_faults(view)

    def _create_lan_diagnosis(self) -> OptionalService:
        try:
            from node.diagnosis.service import LanDiagnosisService  # noqa: PLC0415 - it may fail
        except ImportError, OSError:  # the disk has failed, so the daemon could not restart
            return OptionalService()
        daemon = self._daemon
        return LanDiagnosisService(daemon.agent, daemon.failover.mesh, self._has_lan_symptom)

    def _create_podman_proxy(self) -> OptionalService:
        daemon = self._daemon
        return PodmanProxyService(daemon.agent, daemon.settings.run / PODMAN_ENVIRONMENT_FILE)

    def _create_proxy_limits(self) -> OptionalService:
        return ProxyLimitsService(self._daemon.agent, self._daemon.clock, has_ntp_time)

    def _create_hub_time(self) -> OptionalService:
        daemon = self._daemon
        link = daemon.hub
        return HubTimeService(
            hub_time=daemon.hub_time,
            link=link,
            hubs=lambda: hub_sources(daemon.agent.device, link.proxy_url or daemon.settings.hub),
            on_change=daemon.handle_desired_change,
        )

    def _create_bundles(self) -> BundleService:
        daemon = self._daemon
        context = bundle_context.BundleContext(
            agent=daemon.agent,
            settings=daemon.settings,
            mesh=daemon.failover.mesh,
            statuses=daemon.reporter.replica_statuses,
            build_report=daemon.reporter.build_report,
            on_desired_change=daemon.handle_desired_change,
            on_new_images=daemon.reconciler.puller.retry_failed_pulls,
            on_status_change=daemon.status_due.set,
        )
        return BundleService(context)

    def _create_upgrades(self) -> UpgradeService:
        daemon = self._daemon
        mesh = daemon.failover.mesh
        context = UpgradeContext(
            agent=daemon.agent,
            exchange=self._exchange,
            hub=daemon.hub,
            downtime=self._create_upgrade_downtime,
            downloader=self._create_release_downloader,
            test_system=self._test_system,
            statuses=daemon.reporter.replica_statuses,
            neighbours=lambda: len(mesh.view.alive_devices),
            tunnels=self._tunnel_addresses,
            replication=lambda: self.replication.loaded,
            is_hub_proxy=lambda: daemon.hub_proxy.is_listening,
            on_status_change=daemon.report_due.set,
            clock=daemon.clock,
        )
        assert self._updater.record is not None  # noqa: S101 - or it would not be needed
        return UpgradeService(context, self._updater.record, self._started_at)

    def _tunnel_addresses(self) -> dict[str, tuple[str, ...]]:
        return self._daemon.network.tunnel_addresses()

    async def _test_system(self, names: Collection[str] | None) -> dict[str, str]:
        return await asyncio.to_thread(system_tests.run_tests, names)

    def _create_upgrade_downtime(self) -> Coordinator:
        upgrade = self._daemon.agent.ledger.upgrade
        return Coordinator(
            failover=self._daemon.failover,
            prober=self._daemon.reconciler.health_checks.prober,
            purpose="upgrade",
            request=str(upgrade.target if upgrade else 0),
        )

    def _create_release_downloader(self) -> ReleaseDownloader:
        return ReleaseDownloader(
            exchange=self._exchange,
            hubs=self._daemon.reconciler.puller.hubs,
            claim=self.claim_download,
            emit_event=self._daemon.agent.emit_event,
        )

    def _has_network_trial(self) -> bool:
        return (self._daemon.settings.run / NETWORK_TRIAL_FILE).exists()

    def _create_network_trials(self) -> NetworkTrialService:
        daemon = self._daemon
        prober = daemon.reconciler.health_checks.prober
        downtime = Coordinator(failover=daemon.failover, prober=prober, purpose="network trial")
        downloader = self._create_release_downloader()
        return NetworkTrialService(
            daemon.settings, daemon.hub, downtime, lambda: downloader.check(None)
        )

    def _has_replication_state(self) -> bool:
        store = self._daemon.failover.failover_loop.store
        return store.has_replication() or store.disk.exists(
            replication_triggers.HANDOVERS_FILE_NAME
        )

    def _needs_replication(self) -> bool:
        """Search the documents only after they have changed."""
        agent = self._daemon.agent
        documents = (agent.ledger.revision, frozenset(agent.revisions))
        has_changed = documents != self._checked_documents
        self._checked_documents = documents
        return has_changed and replication_triggers.is_needed(
            agent.ledger, agent.revisions.values()
        )

    def _create_replication(self) -> ReplicationService:
        daemon = self._daemon
        loop = daemon.failover.failover_loop
        service = ReplicationService(
            loop,
            daemon.settings,
            lambda: daemon.hub.is_connected,
            self._on_volumes_changed,
            self.backups.load,
        )
        loop.data = service.coordinator
        loop.wakeup.set()
        return service

    def _create_backups(self) -> BackupManager:
        daemon = self._daemon
        host = PodmanResticHost(
            agent=daemon.agent,
            api=PodmanApi(daemon.settings.podman, daemon.agent.device.store_guard),
            runtime=daemon.runtime,
            network=daemon.network,
            host=daemon.host,
            vault=daemon.reconciler.vault,
        )
        folder = daemon.agent.device.store.state
        return BackupManager(daemon.agent, host, folder, daemon.clock, daemon.report_due.set)

    def _on_volumes_changed(self) -> None:
        self._daemon.reporter.report_volumes()
        self._daemon.wakeup.request_container_refresh()

    def _create_copy_commands(self) -> CopyCommands:
        return CopyCommands(self.replication.load())

    def _create_log_forwarder(self) -> LogForwarder:
        daemon = self._daemon
        return LogForwarder(daemon.agent, daemon.host.logs, daemon.clock, daemon.report_due.set)

    def _create_floating_address(self) -> FloatingAddressService:
        return FloatingAddressService(self._daemon.failover, self._daemon.network)

    def _has_readings(self) -> bool:
        spool = self._daemon.agent.device.store.private_folder / READINGS_FOLDER
        return self._daemon.settings.readings_log.exists() or spool.exists()

    def _create_readings(self) -> ReadingsService:
        daemon = self._daemon
        bandwidth = daemon.telemetry.bandwidth
        return ReadingsService(daemon.agent, daemon.settings, daemon.hub, bandwidth, daemon.clock)

    def _create_collector(self) -> ReadingCollector:
        daemon = self._daemon
        factory = SubscriptionFactory(daemon.agent, daemon.reconciler.core.runs, daemon.network)
        values = self.readings.load().collected
        collector = ReadingCollector(factory, values, daemon.clock)
        daemon.network.before_routing = collector.hold_clients
        return collector

    def _create_sharing(self) -> SharingService:
        return SharingService(
            self._daemon.agent,
            self._daemon.failover.mesh,
            lambda: self._daemon.host_checks.image_folder,
            self.bundle_sources,
            self._find_release_blobs,
        )

    def _find_release_blobs(self, release: Release) -> dict[str, StoredFile]:
        return local_blobs.find_blobs(self._exchange, release)

    def _create_call_dispatcher(self) -> CallDispatcher:
        daemon = self._daemon
        context = HandlerContext(
            agent=daemon.agent,
            runtime=daemon.runtime,
            host=daemon.host,
            podman=daemon.settings.podman,
            log_counter=daemon.runtime.logs.counter,
            status=self._describe_status,
            traffic=daemon.network,
            reconciler=daemon.reconciler,
            on_volumes_changed=daemon.reporter.report_volumes,
            require_report=daemon.hub.require_report,
            reboot=self._serve_reboot,
            network_trial=lambda call, stream: self.network_trials.load().serve(call, stream),
            copies=self._create_copy_commands,
            has_copies=lambda: self.replication.loaded is not None,
            open_backup=lambda request: self.backups.load().open_backup(request),
            list_backups=lambda: self.backups.loaded.list_backups() if self.backups.loaded else (),
            unlocking=self.unlocking.load,
            failure_log=self._exchange.failure_log,
            journal=daemon.system_journal,
            pause_folder=daemon.settings.pause_folder,
            private_folders=daemon.private_folders,
            podman_store=lambda: daemon.host_checks.disks.store,
        )
        return CallDispatcher(
            context=context,
            tasks=self._tasks,
            publish=daemon.hub.publish_session_frame,
            clock=daemon.clock,
        )

    def _describe_status(self) -> dict[str, Any]:
        status = self._daemon.reporter.local_status()
        collector = self.collector.loaded
        return status | {"skipped_topics": collector.skipped_topics() if collector else []}

    async def _serve_reboot(self, call: RemoteCall, stream: CallStream) -> None:
        def is_updater_busy() -> bool:
            return self.upgrades.loaded is not None and self.upgrades.loaded.is_updater_busy

        prober = self._daemon.reconciler.health_checks.prober
        await reboot_call.serve(call, stream, self._daemon.failover, prober, is_updater_busy)
