"""Builds the device's status, writes it to the status file, and reports it to the hub."""

import asyncio
import math
import os
from contextlib import suppress
from typing import Any

from msgspec import structs, to_builtins

from edge.documents import Report
from edge.errors import StoreError
from edge.model import ReplicaStatus, VolumeStatus, conditions
from edge.placement import volumes
from edge.services import site_dns
from edge.trust.versions import SEQUENCE_JUMP_MAX
from edge.upgrades import debian_releases
from edge.util.async_events import wait_for_any
from edge.util.text_utils import quoted_command
from node import status
from node.containers.stored_volumes import StoredVolume
from node.desired.report import build_report
from node.desired.volume_inventory import VolumeInventory
from node.services import DaemonParts, ServiceRegistry
from node.upgrade import boot_counter, system_file
from node.uplink.report_pacing import ReportPacer, RoutineWork

REPORT_DEBOUNCE = 0.02
"""Seconds that a status report is delayed, so that a burst of changes is sent together."""
REPORT_RETRY_INTERVAL = 5.0
REPORTS_PER_SECOND_MAX = 10
"""More than a daemon sends on average, so a sequence number from the clock is ahead of them."""


class StatusReporter:
    """Collects the status from the daemon's components and services."""

    def __init__(self, daemon: DaemonParts, services: ServiceRegistry) -> None:
        self.boot_number = 0
        """Orders the reports, together with the sequence number. It is 0 until it is known."""
        self._sequence = 0
        self._instance = os.urandom(8).hex()
        self._daemon = daemon
        self._agent = daemon.agent
        self._hub = daemon.hub
        self._services = services
        self._boot_features = boot_counter.detect_features()
        if debian := system_file.read_debian_release():
            self._boot_features += (f"{debian_releases.FEATURE_PREFIX}{debian}",)
        self._send_due = asyncio.Event()
        profile = daemon.settings.uplink_profile
        self._pacer = ReportPacer(profile.report_every, profile.summary_every)
        self._delayed_until = math.inf
        """When the changes that the pacer has delayed must be reported."""
        self._volumes = VolumeInventory(
            daemon.agent.device.store.state, self._list_volumes, self._reset_init_jobs
        )

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._write_status_loop())
            group.create_task(self._report_loop())

    def count_start(self) -> bool:
        """Increment the boot counter on disk; return whether the daemon now has a boot number.

        The hub orders status reports by that number. This is called at startup, and again if the
        hub knows a higher number, as after the disk was restored from a backup. Reports wait while
        the counter cannot be read, but not if it merely cannot be written.
        """
        if self.boot_number <= self._hub.hub_boot_number:
            try:
                self.boot_number = self._agent.device.store.next_boot_number(
                    self._hub.hub_boot_number
                )
            except StoreError as error:
                self._agent.emit_event("failed", "store", str(error))
                self._count_unsaved_start()
        return self.boot_number > 0

    def _count_unsaved_start(self) -> None:
        with suppress(StoreError):  # the next report tries again
            device = self._agent.device
            self.boot_number, sequence = unsaved_counter(
                device.store.saved_boot_number(), self._hub.hub_boot_number, device.clock()
            )
            self._sequence = max(self._sequence, sequence)

    def replica_statuses(self) -> tuple[ReplicaStatus, ...]:
        """Return the status of every replica assigned to this device."""
        statuses = self._daemon.failover.failover_loop.permits.annotate(
            self._daemon.reconciler.core.statuses
        )
        statuses = self._daemon.reconciler.core.secrets.annotate(statuses)
        if leaders := self._daemon.failover.failover_loop.leaders:
            statuses = leaders.annotate(statuses)
        for service in self._services.loaded():
            statuses = service.annotate(statuses)
        rejected = self._agent.intake.rejected_statuses(statuses)
        return tuple(map(add_advice, (*statuses, *rejected)))

    def local_status(self) -> dict[str, Any]:
        """Return what `edge-node status` shows."""
        bundles = self._services.bundles.loaded
        floating = self._services.floating_address.loaded
        return status.build_status(self._agent, self._hub.state, self.replica_statuses()) | {
            "pid": os.getpid(),
            "site_view": self._daemon.failover.failover_loop.status(),
            "trouble": self._agent.facts.trouble,
            "firewall": self._agent.facts.firewall,
            "problems": to_builtins(self._agent.problems.current()),
            "bundle": bundles.status if bundles else {},
            "floating_address": to_builtins(floating.status) if floating else None,
            "can_hand_over_address": self._daemon.failover.can_hand_over_address(),
            "upgrade": to_builtins(self._services.upgrade_status()),
            "encryption": to_builtins(self._services.encryption_status()),
            "written_at": self._daemon.clock(),
        }

    async def build_report(self) -> Report | None:
        """Return the next status report, or None while its counter is unknown."""
        if not self.count_start():
            return None
        stored = await self._read_volumes()
        self._daemon.host_checks.refresh_facts()
        self._sequence += 1
        report = build_report(
            self._agent,
            counter=(self.boot_number, self._sequence),
            instance=self._instance,
            address=self._hub.local_ip_address,
            replicas=self.replica_statuses(),
            neighbours=self._daemon.failover.failover_loop.neighbour_statuses(),
            active_features=(
                *site_dns.encode_status(self._daemon.network.dns.lan_status),
                *self._daemon.failover.active_features(),
                *self._boot_features,
                *(each for service in self._services.loaded() for each in service.features()),
            ),
            upgrade=self._services.upgrade_status(),
        )
        drained = self._daemon.failover.failover_loop.drained.record.released
        jobs = self._daemon.reconciler.core.runs.released_jobs(drained)
        system = self._daemon.host_checks.read_system_info()
        report = structs.replace(report, volumes=stored, released_jobs=jobs, system=system)
        report = structs.replace(report, encryption=self._services.encryption_status())
        if backups := self._services.backups.loaded:
            report = structs.replace(report, backups=backups.statuses())
        if (replication := self._services.replication.loaded) is None:
            return report
        coordinator = replication.coordinator
        return structs.replace(
            report,
            data=coordinator.statuses(),
            tails=coordinator.tail_statuses(),
            handovers=coordinator.handovers.entries,
        )

    def report_volumes(self) -> None:
        """Report the volumes again, because one may have been created or removed."""
        self._volumes.invalidate()
        if replication := self._services.replication.loaded:
            replication.volumes.invalidate()
            self._daemon.wakeup.site.set()
        self._daemon.report_due.set()

    async def _write_status_loop(self) -> None:
        """Keep the status file up to date, independently of the hub connection."""
        while True:
            await self._wait_for_report(self._daemon.report_due, self._daemon.status_due)
            await asyncio.sleep(REPORT_DEBOUNCE)
            is_for_hub = self._daemon.report_due.is_set() or not self._daemon.status_due.is_set()
            self._daemon.report_due.clear()
            self._daemon.status_due.clear()
            self._write_status()
            self._services.wake("status")
            if is_for_hub:
                self._send_due.set()

    def _write_status(self) -> None:
        with suppress(OSError):  # the run folder is full; secrets matter more
            status.write(self._daemon.settings.run, self.local_status())

    async def _report_loop(self) -> None:
        """Send a status report to the hub after changes, and periodically."""
        while True:
            await self._wait_for_report(
                self._send_due, self._hub.reconnected, until=self._delayed_until
            )
            self._delayed_until = math.inf
            self._send_due.clear()
            if self._hub.reconnected.is_set():
                self._hub.reconnected.clear()
                await self._hub.announce_online()
            if not self._hub.is_connected:
                await self._read_volumes()  # their history must include failovers without the hub
            elif not await self._send_report():
                await asyncio.sleep(REPORT_RETRY_INTERVAL)
                self._send_due.set()
            await self._hub.send_requested_documents()
            if self._pacer.has_unreported_success:
                await self._hub.send_urgent_events()
            else:
                await self._hub.send_events()

    async def _wait_for_report(self, *events: asyncio.Event, until: float = math.inf) -> None:
        """Wait until something has changed, or until a periodic status report is due."""
        interval = self._daemon.settings.uplink_profile.report_every
        await wait_for_any(*events, seconds=max(0.0, min(interval, until - self._daemon.clock())))

    async def _send_report(self) -> bool:
        """Send a report, or delay it; return False if it must be tried again."""
        report = await self.build_report()
        if report is None:
            return False
        now = self._daemon.clock()
        report, due_at = self._pacer.schedule(report, self._routine_work(), now)
        if due_at > now and not self._hub.is_report_required:
            self._delayed_until = due_at
            return True
        if not await self._hub.send_report(report):
            return False
        self._pacer.mark_sent(report, now)
        self._delayed_until = self._pacer.long_run_at
        return True

    def _routine_work(self) -> RoutineWork:
        agent = self._agent
        unstaged = (each for each in agent.assigned.values() if not agent.has_bake_time(each))
        return RoutineWork(
            revisions={each.slot: each.version for each in unstaged},
            functions=self._daemon.reconciler.core.runs.function_slots(),
        )

    async def _list_volumes(self) -> tuple[StoredVolume, ...]:
        return await self._daemon.runtime.volumes(self._agent.ledger.site_revisions.values())

    async def _read_volumes(self) -> tuple[VolumeStatus, ...] | None:
        if self._agent.device.is_locked:
            return None
        observed = self._agent.observed
        secrets = self._agent.device.secret_versions()  # a seed may include secrets
        return await self._volumes.read(
            self._agent.ledger.site_revisions,
            {slot: place.term for slot, place in self._agent.assigned.items()},
            observed.containers,
            activity=({each.id for each in observed.containers}, observed.statuses, secrets),
            now=self._daemon.clock(),
        )

    def _reset_init_jobs(self, removed: VolumeStatus) -> None:
        """Let the run-once jobs that populate a volume run again after that volume is removed."""
        replication = self._services.replication.loaded
        if replication and replication.coordinator.is_replacing(removed.deployment, removed.volume):
            return  # a migration must not run again on data that an operator has just restored
        deployment = self._agent.ledger.site_revisions.get(removed.deployment)
        workloads = deployment.workloads if deployment else ()
        for job in volumes.volume_init_jobs(workloads, removed.volume):
            self._daemon.reconciler.core.runs.forget_job_runs(removed.deployment, job)


def unsaved_counter(saved_boot: int, hub_boot: int, now: float) -> tuple[int, int]:
    """Return the boot and sequence numbers for a daemon that cannot save its boot counter.

    The hub orders status reports by these two numbers. The last saved boot number is reused, so
    that the next daemon that can save one ranks higher. The sequence number comes from the clock,
    so that it exceeds those of earlier daemons. If the clock has gone back, the hub rejects the
    reports and sends ``hub_boot``, and the boot number after that one is used.
    """
    sequence = min(max(0, int(now * REPORTS_PER_SECOND_MAX)), SEQUENCE_JUMP_MAX // 2)
    return max(saved_boot, hub_boot + 1), sequence


def add_advice(status: ReplicaStatus) -> ReplicaStatus:
    """Add the command that an error of this daemon marks with backticks, as a condition."""
    command = quoted_command(status.reason)
    if not command or conditions.suggested_command(status):
        return status
    return conditions.add(status, conditions.advise(command))
