"""Finds the alert rules of sources, and adds limits and alert states to the rows of series."""

from collections.abc import Mapping

from msgspec import Struct
from msgspec.structs import replace

from edge.api.series import SeriesLimit, SeriesRow
from edge.model import Workload
from edge.telemetry import sources
from edge.telemetry.excursions import Excursion, matching_limits, matching_rules
from edge.telemetry.series import SeriesKey
from hub.store.state import HubState


class RuleLookup:
    """A source has the rules of the revision that its device runs, also in a rollout."""

    def __init__(self, state: HubState) -> None:
        self._state = state
        self._targets = state.targets.deployments

    def workload(self, deployment: str, name: str, version: int) -> Workload | None:
        """Return a workload, by default in its target revision; None if deleted."""
        target = self._targets.get(deployment)
        if target is None:
            return None
        revision = self._state.cache.history.deployment(deployment, version) or target
        return revision.workloads_by_name.get(name)

    def is_stopped(self, deployment: str, name: str) -> bool:
        wanted = self._targets[deployment].workloads_by_name.get(name)
        return wanted is not None and not (wanted.replicas or wanted.every or wanted.scale)

    def by_source(self, nodes: Mapping[str, str]) -> dict[str, Workload]:
        """Return the workloads of the sources that have rules, given each source's device."""
        workloads = {}
        for source, node in nodes.items():
            owner = sources.split_source(source)
            latest = self._state.reports.get(self._state.ledger.names.get(node, ""))
            statuses = latest.report.replicas if latest else ()
            versions = (
                each.version for each in statuses if (each.deployment, each.workload) == owner
            )
            workload = self.workload(*owner, max(versions, default=0))
            if workload and workload.alerts:
                workloads[source] = workload
        return workloads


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
            return replace(row, state=limit.side, limit=limit.value, since=active.began_at)
        if key in self.missing:
            return replace(row, state="missing", since=row.at + row.window)
        if row.value is not None and row.source in self.running:
            for limit in matching_limits(workload, key):
                if limit.is_crossed_by(row.value):
                    return replace(row, state="pending", limit=limit.value)
        return row
