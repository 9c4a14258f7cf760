"""Finds the alert rules of sources, and adds limits and alert states to the rows of series."""

from collections.abc import Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from edge.api.series import SeriesLimit, SeriesRow
from edge.model import Workload
from edge.model.substitution import workload_at_site
from edge.names import site_and_number
from edge.telemetry import sources
from edge.telemetry.excursions import Excursion, MetricLimit, matching_limits, matching_rules
from edge.telemetry.series import READING_AGE_MAX, SeriesKey
from hub.store.state import HubState

RevisionHistory = dict[str, list[tuple[float, int]]]
"""Source → when the hub saw its rules change, and a revision with those rules; oldest first."""
RulePeriods = Sequence[tuple[float, Workload | None]]
LimitPeriods = Sequence[tuple[float, MetricLimit | None]]


def limit_periods(periods: RulePeriods, key: SeriesKey) -> dict[str, LimitPeriods]:
    """Return the history of each limit that a series has or had, by name."""
    limits = [
        (since, {each.name: each for each in matching_limits(workload, key)} if workload else {})
        for since, workload in periods
    ]
    names = dict.fromkeys(name for _, by_name in limits for name in by_name)
    return {name: [(since, by_name.get(name)) for since, by_name in limits] for name in names}


class RuleLookup:
    """A source has the rules of the last revision that was healthy on its device."""

    def __init__(self, state: HubState, history: RevisionHistory) -> None:
        self.history = history
        self._state = state
        self._targets = state.targets.deployments

    def workload(self, deployment: str, name: str, version: int, site: str = "") -> Workload | None:
        """Return the workload ``name`` in revision ``version``, with the values for ``site``.

        If ``version`` is 0 or no longer stored, the revision that the deployment should run is
        used. Return None if the deployment is deleted or the revision lacks the workload.
        """
        target = self._targets.get(deployment)
        if target is None:
            return None
        revision = self._state.cache.history.deployment(deployment, version) or target
        workload = revision.workloads_by_name.get(name)
        return workload and workload_at_site(workload, site, self._state.ledger.site_values(site))

    def is_stopped(self, deployment: str, name: str) -> bool:
        target = self._targets[deployment]
        order = self._state.ledger.fleet_order(deployment)
        if order and order.includes(name) and order.applies_to(target.version):
            return True
        wanted = target.workloads_by_name.get(name)
        return wanted is not None and not (wanted.replicas or wanted.every or wanted.scale)

    def observe(self, nodes: Mapping[str, str], now: float) -> dict[str, RulePeriods]:
        """Update the history from each source's device; return the sources that ever had rules."""
        rules: dict[str, RulePeriods] = {}
        ledger = self._state.ledger
        for source, node in nodes.items():
            owner = sources.split_source(source)
            site = site_and_number(source)[0] or ledger.site_of(ledger.names.get(node, ""))
            if owner[0] not in self._targets:
                continue
            history = self.history.setdefault(source, [(0.0, 0)])
            since, known = history[-1]
            version = self._current_revision(owner, node, known)
            if known and self._rules(owner, known, site) != self._rules(owner, version, site):
                history.append((now, version))
            else:
                history[-1] = (min(since, now), version)  # the clock may be set back
            while history[1:] and history[1][0] < now - READING_AGE_MAX:
                del history[0]
            periods = [(at, self.workload(*owner, number, site)) for at, number in history]
            if any(workload and workload.alerts for _, workload in periods):
                rules[source] = periods
        return rules

    def _current_revision(self, owner: tuple[str, str], node: str, known: int) -> int:
        latest = self._state.reports.get(self._state.ledger.names.get(node, ""))
        statuses = latest.report.replicas if latest else ()
        own = [each for each in statuses if (each.deployment, each.workload) == owner]
        if known and self._rules(owner, known):
            own = [each for each in own if each.healthy or each.job or each.version <= known]
        return max((each.version for each in own), default=known)

    def _rules(self, owner: tuple[str, str], version: int, site: str = "") -> object:
        workload = self.workload(*owner, version, site)
        return (workload.alerts, workload.stale_after) if workload and workload.alerts else None


class SeriesAlerts(Struct, frozen=True):
    """The result of the last evaluation of the rules."""

    workloads: Mapping[str, Workload] = {}
    excursions: Mapping[SeriesKey, Excursion] = {}
    missing: frozenset[SeriesKey] = frozenset()
    running: frozenset[str] = frozenset()

    def annotate(self, row: SeriesRow) -> SeriesRow:
        workload = self.workloads.get(row.source)
        if workload is None:
            return row
        key = SeriesKey(row.source, row.sensor, row.metric)
        limits = tuple(
            SeriesLimit(rule=name, above=rule.above, below=rule.below)
            for name, rule in matching_rules(workload, key)
            if rule.above is not None or rule.below is not None
        )
        row = replace(row, limits=limits)
        if active := self.excursions.get(key):
            limit = active.limit
            since = active.repeated_at or active.began_at
            return replace(row, state=limit.side, limit=limit.value, since=since)
        if key in self.missing:
            return replace(row, state="missing", since=row.at + row.window)
        if row.value is not None and row.source in self.running:
            for limit in matching_limits(workload, key):
                if limit.is_crossed_by(row.value):
                    return replace(row, state="pending", limit=limit.value)
        return row
