"""The daemon's log forwarding loop: derives the permissions, copies, and reports problems."""

import asyncio
import select
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from edge.model import ReplicaStatus, conditions
from edge.services import log_policy
from edge.util.units import MINUTE
from node.containers import log_config, log_rotation
from node.containers.log_config import LogLocations
from node.containers.podman_api import run_in_thread
from node.desired.agent import Agent
from node.lazy_service import OptionalService
from node.logs.forwarding import mirror, rules
from node.logs.forwarding.mirror import Grants, LogMirror, SyncResult

SYNC_INTERVAL = 1.0
"""Seconds between checks for new lines and new permissions. A new file is opened at once."""
LOSS_REPORT_PERIOD = 10 * MINUTE
"""How long a collector's status shows a loss. The event remains."""
MAX_OTHER_REASON_CHARS = 3000  # a reason has at most 4096


class LogForwarder(OptionalService):
    """Forwards logs to the collectors that are assigned to this device."""

    def __init__(
        self,
        agent: Agent,
        folders: LogLocations,
        clock: Callable[[], float],
        on_status_change: Callable[[], None],
    ) -> None:
        self._agent = agent
        self._folders = folders
        self._clock = clock
        self._on_status_change = on_status_change
        self._mirrors = {place: LogMirror(path) for place, path in folders._asdict().items()}
        self._grants: Mapping[str, Grants] = {}
        """By place. The copying thread reads it, so it is replaced and never changed."""
        self._losses: dict[tuple[str, str], float] = {}
        """Collector and message → when the status stops showing the loss."""
        self._problems: set[tuple[str, str]] = set()
        self._due = asyncio.Event()

    def wake(self) -> None:
        """Resume forwarding, or refresh its permissions, if the device has a collector."""
        if any(each.workload.logs_from for each in self._agent.replicas()):
            self.refresh()
            self._due.set()

    def refresh(self) -> bool:
        """Read the permissions from the signed deployments; return whether there is a collector.

        Call it before a container starts: a job's log may be short-lived, and a reboot has removed
        the folder in memory that a collector mounts.
        """
        agent = self._agent
        replicas = (*agent.replicas(), *agent.blue_replicas())
        names = {e.full_workload_name for e in replicas if e.workload.logs_from}
        readable = {e: log_policy.readable_workloads(agent.ledger.site_revisions, e) for e in names}
        for collector in names:
            with suppress(OSError):  # the container's start or the next copy reports it
                log_rotation.create_collector_folders(self._folders, collector)
        self._grants = {
            place: {
                collector: {k: rules.backlog_limit(e.log, place) for k, e in producers.items()}
                for collector, producers in readable.items()
            }
            for place in self._mirrors
        }
        return bool(names)

    async def run(self) -> None:
        """Forward logs whenever the device has a collector, until cancelled."""
        while True:
            self._due.clear()
            await self.forward()
            await self._due.wait()

    async def forward(self) -> None:
        """Forward logs until the last collector and its copies are gone."""
        has_collectors = True
        while has_collectors:
            has_collectors = self.refresh()
            self._report(await run_in_thread(self._sync_for_interval))
        self._remove_unused_folders()

    def annotate(self, statuses: Iterable[ReplicaStatus]) -> tuple[ReplicaStatus, ...]:
        """Add each collector's current problem to the statuses of its replicas."""
        return tuple(map(self._with_problem, statuses))

    def _with_problem(self, status: ReplicaStatus) -> ReplicaStatus:
        name = f"{status.deployment}/{status.workload}"
        texts = sorted(text for collector, text in self._problems if collector == name)
        if not texts:
            return status
        more = f" (and {len(texts) - 1} more; see `edgectl events`)" if texts[1:] else ""
        problem = texts[0] + more
        parts = (status.reason[:MAX_OTHER_REASON_CHARS], log_policy.PROBLEM_PREFIX + problem)
        condition = conditions.create(conditions.LOG_FORWARDING, "failed", problem=problem)
        return conditions.add(replace(status, reason="; ".join(filter(None, parts))), condition)

    def _sync_for_interval(self) -> SyncResult:
        total = SyncResult()
        end = self._clock() + SYNC_INTERVAL
        while True:
            results = [each.sync(self._grants[place]) for place, each in self._mirrors.items()]
            for result in results:
                total.errors |= result.errors
                total.losses |= result.losses
            if not any(each.has_more for each in results):
                self._wait_for_new_file(end - self._clock())
            if self._clock() >= end:
                return total

    def _wait_for_new_file(self, seconds: float) -> None:
        poller = select.poll()
        for each in self._mirrors.values():
            if each.watcher:
                poller.register(each.watcher.fd, select.POLLIN)
        poller.poll(max(0.0, seconds) * 1000)

    def _report(self, result: SyncResult) -> None:
        now = self._clock()
        self._losses = {loss: end for loss, end in self._losses.items() if now < end}
        self._losses |= dict.fromkeys(result.losses, now + LOSS_REPORT_PERIOD)
        problems = {*result.errors.items(), *self._losses}
        for collector, text in sorted(problems - self._problems):
            self._agent.emit_event("failed", collector, f"{log_policy.PROBLEM_PREFIX}{text}")
        if problems != self._problems:
            self._problems = problems
            self._on_status_change()

    def _remove_unused_folders(self) -> None:
        """Remove the empty folders of former collectors.

        A container that still mounts one would not see a new folder of the same name.
        """
        observed = self._agent.observed
        if not observed.is_complete:
            return
        used = {f"{each.deployment}/{each.workload}" for each in observed.containers}
        replicas = (*self._agent.replicas(), *self._agent.standby_replicas())
        used |= {each.full_workload_name for each in replicas}
        for folder in self._folders:
            for collector in set(mirror.stored_collectors(folder)) - used:
                with suppress(OSError):
                    Path(log_config.collector_folder(folder, collector)).rmdir()
