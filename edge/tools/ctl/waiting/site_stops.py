"""The rules for the success of `edgectl stop`, `start` and `scale`."""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping

from msgspec.structs import replace

from edge.api.deployments import Status
from edge.api.nodes import ReplicaRow
from edge.documents import SiteStop, schemas
from edge.documents.operator_signed import ALL_SITES, is_stopped_at
from edge.model import conditions
from edge.names import matches_site, parts_of, site_and_number
from edge.runs import dependencies
from edge.status.rollout_status import describe_switches
from edge.tools.ctl.fleet import sites
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.ctl.rollout import all_at_once, drain_status
from edge.tools.ctl.waiting.deploy import DeploymentRows, RevisionStep
from edge.tools.ctl.waiting.moves import FleetRows
from edge.tools.ctl.waiting.operation import Operation, Progress
from edge.util.text_utils import join_truncated

RUNNING_STATES = frozenset({"starting", "running", "stopping"})


def covered_replicas(rows: Iterable[ReplicaRow], site: str) -> tuple[ReplicaRow, ...]:
    """Return the replicas at a site, or all of them for `ALL_SITES`."""
    return tuple(rows) if site == ALL_SITES else sites.replicas_at(rows, site)


class OrderStep(RevisionStep, kw_only=True):
    """One thing that must hold for a signed order of `edgectl stop`, `start` or `scale`."""

    site: str
    workloads: Collection[str]
    """The workloads that the command changes."""
    stop: SiteStop
    """The site's newest order, which may be that of a later command."""
    counts: Mapping[str, int] | None = None
    """The counts of the order that `edgectl scale` has signed; None for another command."""
    newest: int = 0
    """The number of the newest revision when `edgectl scale` began."""

    def _check_counts(self, status: Status) -> Progress | None:
        """Return the final result if a later command has replaced the counts of `edgectl scale`."""
        if self.counts is None:
            return None
        if self.stop.until:
            return self._superseded_by(self.stop.until)
        if status.version > self.newest and self.counts.keys().isdisjoint(self.workloads):
            return self._superseded_by(status.version)  # the count was that of the old manifest
        if any(self.stop.counts.get(each) != self.counts.get(each) for each in self.workloads):
            return self._superseded(f"{self._target} was scaled")
        return None

    def _superseded(self, cause: str) -> Progress:
        return Progress("superseded", f"cannot finish {self.subject}: {cause} meanwhile")

    def _end(self, replicas: list[ReplicaRow], verb: str) -> Progress:
        """Return the final result of a stop or start.

        That is success, unless one of the replicas is on an offline device and so cannot be
        confirmed. The command then fails with the exit code of a timeout. ``verb`` is the word to
        print, such as "stopped".
        """
        if offline := [f"{e.replica} on {e.node}" for e in replicas if e.state == "unknown"]:
            problem = f"cannot confirm that {join_truncated(offline)} {verb}: the device is offline"
            effect = f"{self.subject} is accepted, and applies when it reconnects"
            return Progress("failed", f"{problem}; {effect}", exit_code=ExitCode.TIMED_OUT)
        return Progress("done", f"{self._target}: {verb}{self._place}")

    @property
    def _place(self) -> str:
        return sites.describe_place(self.site)

    @property
    def _target(self) -> str:
        """Return the name to print: the deployment, or the workloads if only some are affected."""
        name = self.deployment.name
        workloads = self.deployment.workloads
        local = {e.name for e in workloads if e.every and matches_site(e.sites, self.site)}
        if self.site == ALL_SITES:
            local = set(self.deployment.workloads_by_name)
        if not self.workloads or local.issubset(self.workloads):
            return name
        return join_truncated(f"{name}/{each}" for each in sorted(self.workloads))


def _is_reported(row: ReplicaRow) -> bool:
    """Return whether a replica's device still reports its state, even if its tunnels are down."""
    return row.state != "unknown" or bool(conditions.find(row, conditions.MAY_SERVE, "tunnels"))


def _still_waiting(pending: list[ReplicaRow]) -> Progress:
    return Progress("running", lines=list(drain_status.format_replicas(pending)))


def _describe_rollbacks(replicas: list[ReplicaRow]) -> dict[str, str]:
    """Describe each rolled-back replica, by its ID. The failed revision need not be the newest."""
    return {
        row.slot: f"{row.replica} runs revision {row.revision}, as revision {row.wanted} failed"
        for row in replicas
        if conditions.find(row, conditions.ROLLED_BACK)
    }


class SiteStopped(OrderStep, kw_only=True):
    """Waits until the devices have the stop order, and run none of the stopped replicas.

    That includes the replicas that only an earlier revision has, as in an unfinished rename.
    """

    def progress(self, rows: DeploymentRows, _elapsed: float, /) -> Progress:
        if self.stop.until:
            return self._superseded_by(self.stop.until)
        if started := sorted(each for each in self.workloads if not self.stop.includes(each)):
            return self._superseded(f"{join_truncated(started)} was started")
        local = covered_replicas(rows.status.replicas, self.site)
        replicas = [each for each in local if each.node and self.stop.stops(each.slot)]
        online = filter(_is_reported, replicas)
        if pending := [
            e for e in online if not conditions.is_stopped(e) or e.state in RUNNING_STATES
        ]:
            return _still_waiting(pending)
        return self._end(replicas, "stopped")

    @property
    def subject(self) -> str:
        return f"the stop of {self._target}{self._place}"


class StartReceived(Operation[FleetRows], kw_only=True):
    """Waits until the devices have received an order that starts or scales their replicas.

    Before that, a replica that is reported as running proves nothing. Its device may have carried
    out the earlier stop since its last report.
    """

    start: SiteStop
    workloads: Collection[str]

    def progress(self, rows: FleetRows, _elapsed: float, /) -> Progress:
        start = self.start
        required = schemas.required_schema(start)[0]
        able = (row for row in rows.nodes if row.schema >= required)
        behind = {row.name for row in able if row.held.get(start.stream, 0) < start.version}
        unconfirmed = {
            row.node
            for row in covered_replicas(rows.replicas, start.site)
            if row.deployment == start.name and row.workload in self.workloads
            if row.state != "unknown" and not conditions.is_stopped(row)
        }
        if names := join_truncated(sorted(behind & unconfirmed)):
            return Progress("running", lines=[f"waiting for {names} to confirm the command"])
        return Progress("done")

    @property
    def subject(self) -> str:
        return f"the start of {self.start.name}{sites.describe_place(self.start.site)}"


class OrderEnded(RevisionStep, kw_only=True):
    """Waits until the online devices have undone `edgectl stop` and `scale` for a deploy."""

    stops: Mapping[str, SiteStop]
    """The orders that stay in force, by site."""

    def progress(self, rows: DeploymentRows, _elapsed: float, /) -> Progress:
        online = [row for row in rows.status.replicas if row.node and row.state != "unknown"]
        stopped = (row for row in online if conditions.is_stopped(row))
        pending = [e for e in stopped if not is_stopped_at(self.stops, e.site, e.slot, e.revision)]
        pending = [row for row in pending if row.revision == self.deployment.version]
        pending += [row for row in online if not row.wanted]
        return _still_waiting(pending) if pending else Progress("done")


class CountReached(OrderStep, kw_only=True):
    """Waits until a workload has as many replicas as `edgectl scale` has set, healthy or not."""

    count: int

    def progress(self, rows: DeploymentRows, _elapsed: float, /) -> Progress:
        if superseded := self._check_counts(rows.status):
            return superseded
        own = [row for row in rows.status.replicas if row.workload in self.workloads]
        surplus = [row for row in own if _replica_number(row.slot) > self.count]
        if not drain_status.is_fully_deleted(surplus):
            return Progress("running", lines=drain_status.format_replicas(surplus))
        if lines := self._describe_missing(rows.status, own):
            return Progress("running", lines=[*lines, *describe_switches(rows.status.switches)])
        return self._end(surplus, "stopped") if surplus else Progress("done")

    def _describe_missing(self, status: Status, replicas: Iterable[ReplicaRow]) -> list[str]:
        """Describe where the hub has created too few replicas. Unschedulable ones count."""
        unplaced = [each for each in status.unplaced if each.workload in self.workloads]
        if not all(each.slot for each in unplaced):
            return []  # no device matches, which `SiteStarted` reports
        slots = {row.slot for row in replicas if row.wanted or not row.node}
        slots.update(each.slot for each in unplaced)
        counts = Counter(site_and_number(slot)[0] for slot in slots) or {ALL_SITES: 0}
        return [
            f"{self._target} has {count} of {self.count} replicas{sites.describe_place(site)}"
            for site, count in sorted(counts.items())
            if count < self.count
        ]

    @property
    def subject(self) -> str:
        return f"the scaling of {self._target}"


def _replica_number(slot: str) -> int:
    """Return a replica's number, in the fleet or at its site."""
    _, separator, suffix = parts_of(slot)
    return int(suffix) if separator == "." else site_and_number(slot)[1]


class SiteStarted(OrderStep, kw_only=True):
    """Waits until all replicas of these workloads are healthy, at one site or at all."""

    verb: str = "started"
    other_stops: Mapping[str, SiteStop] = {}
    """The deployment's orders for other sites, or for all. Their replicas are not awaited."""
    allow_unplaced: bool = False
    known_failures: Collection[str] = ()
    """The replicas in which the newest revision had failed before the start."""
    known_rollbacks: Collection[str] = ()
    """The replicas that were rolled back before the start. They only cause a warning."""

    def progress(self, rows: DeploymentRows, _elapsed: float, /) -> Progress:
        if rows.status.deleted:
            return self._superseded(f"{self.deployment.name} was deleted")
        if stopped := sorted(filter(self.stop.includes, self.workloads)):
            return self._superseded(f"{join_truncated(stopped)} was stopped")
        return self._check_counts(rows.status) or self._check_replicas(rows)

    def _check_replicas(self, rows: DeploymentRows) -> Progress:
        replicas = [
            row
            for row in covered_replicas(rows.status.replicas, self.site)
            if row.workload in self.workloads and not self._stays_stopped(row)
        ]
        if self.counts is None:  # a new replica may wait for a paused rollout, whatever the order
            replicas = [row for row in replicas if not conditions.awaits_turn(row)] or replicas
        option = "" if self.site == ALL_SITES else f" --site {self.site}"
        see = f"see `edgectl ps {self.deployment.name}{option}`"
        if failures := self._new_failures(rows.status, replicas):
            problem = f"revision {rows.status.version} failed{self._place}"
            return Progress("failed", f"{problem}, which may roll back: {failures}; {see}")
        rollbacks = _describe_rollbacks(replicas)
        if new := [text for slot, text in rollbacks.items() if slot not in self.known_rollbacks]:
            return Progress("failed", f"rolled back{self._place}: {join_truncated(new)}; {see}")
        online = [each for each in replicas if each.node and each.state != "unknown"]
        started = [each for each in online if not conditions.is_stopped(each)]
        if failed := [
            f"{e.replica}: {e.reason or e.state}" for e in started if self._has_failed(e)
        ]:
            return Progress("failed", f"cannot start {join_truncated(failed)}; {see}")
        unplaced = {each.slot for each in rows.status.unplaced}
        pending = [e for e in online if e not in started or not (e.healthy or self._is_idle_job(e))]
        pending += [each for each in replicas if not each.node and each.slot not in unplaced]
        if pending:
            waiting = _still_waiting(pending)
            return replace(waiting, lines=[*self._explain_fleet_stop(pending), *waiting.lines])
        missing = [each.replica for each in replicas if not each.node]
        if self.site == ALL_SITES:
            unmatched = (each.workload for each in rows.status.unplaced if not each.slot)
            missing += [each for each in unmatched if each in self.workloads]
        if missing and not self.allow_unplaced:
            advice = f"{see}, and fix the cause or pass --allow-unplaced"
            return Progress("failed", f"cannot schedule {join_truncated(missing)}; {advice}")
        warnings = [f"warning: {each}" for each in rollbacks.values()]
        offline = [each for each in replicas if each.state == "unknown"]
        if self.site == ALL_SITES and offline and online:
            names = join_truncated(sorted({each.node for each in offline}))
            warnings.append(f"  offline devices will follow on reconnecting: {names}")
            replicas = online
        return replace(self._end(replicas, self.verb), notices=warnings)

    def _stays_stopped(self, row: ReplicaRow) -> bool:
        """Return whether another order stops a replica, and no deploy has ended that order."""
        site = row.site or site_and_number(row.slot)[0]
        stops = {key: stop for key, stop in self.other_stops.items() if not stop.until}
        return is_stopped_at(stops, site, row.slot, row.revision or row.wanted)

    def _explain_fleet_stop(self, pending: list[ReplicaRow]) -> list[str]:
        """Explain the wait of a site that lacks the revision which ends a stop at all sites."""
        stop = self.other_stops.get(ALL_SITES)
        if not (stop and any(stop.stops(row.slot, row.revision) for row in pending)):
            return []
        cause = f"the stop at all sites lasts until site {self.site} has revision {stop.until}"
        return [f"{cause}; `edgectl start {stop.name}` without --site ends it now"]

    def _new_failures(self, status: Status, replicas: list[ReplicaRow]) -> str:
        """Describe the failures of these replicas that were not yet known when the start began.

        The replicas' state alone would miss them, because a failed replica may be healthy again
        after a rollback.
        """
        slots = {each.slot for each in replicas}
        failures = {each.slot: each.reason for each in status.failures if each.slot in slots}
        new = sorted(failures.keys() - set(self.known_failures))
        return join_truncated(f"{slot}: {failures[slot]}" for slot in new)

    def _is_idle_job(self, row: ReplicaRow) -> bool:
        """Return whether a replica is an idle job whose last run failed, perhaps long ago."""
        is_awaited = row.workload in dependencies.run_once_jobs(self.deployment.workloads)
        return row.job is not None and not is_awaited and row.state == "failed"

    def _has_failed(self, row: ReplicaRow) -> bool:
        is_crash_looping = row.restarts >= all_at_once.MAX_RESTARTS_BEFORE_FAILURE
        has_failed = row.state == "failed" or is_crash_looping
        return has_failed and not (row.healthy or self._is_idle_job(row))

    @property
    def subject(self) -> str:
        action = "start" if self.counts is None else "scaling"
        return f"the {action} of {self._target}{self._place}"

    @property
    def default_timeout(self) -> float:
        return self.start_timeout(self.workloads)
