"""Collects the input of `edge.health.sensors` from the history of application metrics."""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from edge import conditions, names
from edge.api.nodes import ReplicaRow
from edge.errors import StoreError
from edge.health import FleetRows
from edge.health.rows import SeriesExcursion
from edge.telemetry import sources
from hub.alerts.silent_sensors import SilenceDetector, SilenceInput
from hub.intake.writer import StateWriter
from hub.series import excursion_tables
from hub.series.alert_rules import RuleLookup, SeriesAlerts
from hub.series.excursion_tables import ExcursionReview

DATABASE_TIMEOUT = 10.0
"""A slow metrics database must not hold up the other alerts for longer."""


class SensorMonitor:
    """Runs once in each evaluation of the alerts."""

    def __init__(self) -> None:
        self.has_results = False
        """False if the rules could not run, so that their alerts must stay as they are."""
        self._silence = SilenceDetector()
        self._failed_at = 0.0

    async def complete_rows(self, writer: StateWriter, rows: FleetRows) -> FleetRows:
        status = writer.series.status()
        if status.error or status.has_clock_jumped:
            self._failed_at = rows.now
        self.has_results = False
        is_ready = writer.state.can_sign and writer.state.subscribed_since <= rows.now
        if is_ready and not status.has_clock_jumped:
            try:
                rows = await asyncio.wait_for(self._evaluate(writer, rows), DATABASE_TIMEOUT)
                self.has_results = True
            except (StoreError, TimeoutError) as error:
                status = replace(status, error=str(error) or "the database is too slow")
        return replace(
            rows,
            series_storage=status,
            metrics_losses=writer.series.losses,
            metrics_faults=writer.series.faults,
        )

    async def _evaluate(self, writer: StateWriter, rows: FleetRows) -> FleetRows:
        service = writer.series
        database = service.database
        lookup = RuleLookup(writer.state)
        replicas = dict(_replicas_with_rules(rows, lookup))
        nodes = {key.source: each.node for key, each in database.series.items()}
        nodes |= {source: row.node for source, row in replicas.items() if row.node}
        workloads = lookup.by_source(dict.fromkeys(replicas, "") | nodes)
        if not workloads and not database.series:
            return rows
        review = ExcursionReview(
            workloads=workloads,
            running=replicas.keys(),
            uploads=dict(service.uploads),
            receiving_since=max(writer.state.subscribed_since, self._failed_at),
            now=rows.now,
        )
        excursions = await service.run_in_database(
            lambda db: review.run(db, database.series.values())
        )
        inputs = SilenceInput(
            replicas={source: row for source, row in replicas.items() if _should_record(row)},
            workloads=workloads,
            series=database.series.values(),
            uploads=service.uploads,
            receiving_since=review.receiving_since,
            now=rows.now,
        )
        silent = self._silence.find_silent_sensors(inputs)
        active = {each.key: each.excursion for each in excursions if not each.excursion.ended_at}
        missing = frozenset(each.key for each in silent if each.is_overdue)
        service.set_alerts(SeriesAlerts(workloads, active, missing))
        return replace(rows, excursions=excursions, silent_sensors=silent)


async def mark_notified(writer: StateWriter, rows: Sequence[SeriesExcursion]) -> None:
    """Record notifications; after a failure, the next evaluation tries again."""
    with suppress(StoreError, TimeoutError):
        mark = partial(excursion_tables.mark_notified, rows=rows)
        await asyncio.wait_for(writer.series.run_in_database(mark), DATABASE_TIMEOUT)


def _replicas_with_rules(rows: FleetRows, lookup: RuleLookup) -> Iterator[tuple[str, ReplicaRow]]:
    """Yield replicas with their sources. In a handover, the new owner comes last."""
    for row in sorted(rows.current_replicas, key=lambda each: (bool(each.wanted), each.term)):
        workload = lookup.workload(row.deployment, row.workload, row.revision)
        if workload and workload.alerts:
            source = sources.replica_source(row.slot, workload, row.node)
            if row.node or source == row.slot:
                yield source, replace(row, site=row.site or names.site_and_number(source)[0])


def _should_record(row: ReplicaRow) -> bool:
    return bool(row.wanted) and not conditions.find(row, conditions.HOLD, "hours")
