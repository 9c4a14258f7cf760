"""Collects the input of `edge.health.sensors` from the history of application metrics."""

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from edge import names
from edge.api.nodes import ReplicaRow
from edge.errors import StoreError
from edge.health import FleetRows
from edge.health.rows import SeriesExcursion, SilentSensor
from edge.model import Workload, conditions
from edge.telemetry import sources
from edge.telemetry.excursions import format_series
from edge.telemetry.series import SeriesKey, hold_time
from hub.alerts.models import AlertList
from hub.alerts.silent_sensors import SilenceDetector, SilenceInput
from hub.intake.writer import StateWriter
from hub.readings import excursion_tables, time_zones
from hub.readings.alert_rules import RuleLookup, SeriesAlerts
from hub.readings.excursion_tables import ExcursionReview
from hub.readings.excursion_watch import DELIVERY_TIME
from hub.readings.problems import database_problems
from hub.readings.records import StoredSeries

DATABASE_TIMEOUT = 10.0
"""A slow metrics database must not hold up the other alerts for longer."""


class SensorMonitor:
    """Runs once in each evaluation of the alerts."""

    def __init__(self) -> None:
        self.has_results = False
        """False if the rules could not run, so that their alerts must stay as they are."""
        self._silence = SilenceDetector()
        self._failed_at = 0.0

    async def complete_rows(
        self, writer: StateWriter, rows: FleetRows, alerts: AlertList
    ) -> FleetRows:
        service = writer.series
        failure = service.failure
        if failure:
            self._failed_at = rows.now
        self.has_results = False
        is_ready = writer.state.can_sign and writer.state.subscribed_since <= rows.now
        if is_ready and not service.clock_guard.has_jumped:
            try:
                async with asyncio.timeout(DATABASE_TIMEOUT):
                    rows = await self._evaluate(writer, rows, alerts)
                self.has_results = True
            except (StoreError, TimeoutError) as error:
                failure = str(error) or "the database is too slow"
        problems = list(service.export_problems.values())
        if _relies_on_history(writer):
            problems += database_problems(failure, service.database.corrupt_at(), rows.now)
            problems += service.incidents.problems(rows.devices, rows.now)
        return replace(rows, series_problems=problems)

    async def _evaluate(self, writer: StateWriter, rows: FleetRows, alerts: AlertList) -> FleetRows:
        service = writer.series
        database = service.database
        lookup = RuleLookup(writer.state, service.revisions)
        if not database.path.exists() and not any(_replicas_with_rules(rows, lookup)):
            return rows
        await service.load()
        await service.apply_intervals()
        replicas = dict(_replicas_with_rules(rows, lookup))
        nodes = {key.source: each.node for key, each in database.series.items()}
        nodes |= {source: row.node for source, row in replicas.items() if row.node}
        nodes = dict.fromkeys(replicas, "") | nodes
        for source in service.revisions.keys() - nodes.keys():
            del service.revisions[source]
        rules = lookup.observe(nodes, rows.now)
        await service.save()
        workloads = {source: last for source, each in rules.items() if (last := each[-1][1])}
        running = dict.fromkeys(_awaited_sources(rows, database.series.values(), lookup), "")
        running |= {source: row.node for source, row in replicas.items()}
        review = ExcursionReview(
            rules=rules,
            running=running,
            uploads=dict(service.uploads),
            receiving_since=max(writer.state.subscribed_since, self._failed_at),
            now=rows.now,
        )
        excursions = await service.run_in_database(
            lambda db: review.run(db, database.series.values())
        )
        excursions = [
            _end_if_outdated(e, database.series.get(e.key), workloads.get(e.key.source), rows.now)
            for e in excursions
        ]
        inputs = SilenceInput(
            replicas={source: row for source, row in replicas.items() if _should_record(row)},
            empty_sites=rows.awaited_replacements.keys(),
            resting_nodes={e.name for e in rows.nodes if e.state == "closed" and e.is_shut_down},
            workloads=workloads,
            series=database.series.values(),
            uploads=service.uploads,
            receiving_since=review.receiving_since,
            now=rows.now,
        )
        silent = self._silence.find_silent_sensors(inputs)
        active = {each.key: each.excursion for each in excursions if not each.excursion.ended_at}
        missing = _missing_series(silent, alerts)
        service.set_alerts(SeriesAlerts(workloads, active, missing, frozenset(replicas)))
        zones = time_zones.decode_zones(writer.get_db_metadata(time_zones.TIME_ZONES_DB_KEY))
        return replace(rows, excursions=excursions, silent_sensors=silent, time_zones=zones)


async def mark_notified(writer: StateWriter, rows: Sequence[SeriesExcursion]) -> None:
    """Record notifications; after a failure, the next evaluation tries again."""
    with suppress(StoreError, TimeoutError):
        mark = partial(excursion_tables.mark_notified, rows=rows)
        async with asyncio.timeout(DATABASE_TIMEOUT):
            await writer.series.run_in_database(mark)


def _missing_series(silent: Sequence[SilentSensor], alerts: AlertList) -> frozenset[SeriesKey]:
    """Return which of the series without recent readings raise a ``metric-missing`` alert.

    A series counts once its readings are overdue, which leaves a new device or a restarted hub time
    to receive them. A series that is already in an open alert counts at once, so that alert stays
    open.
    """
    subjects = {s for each in alerts.open if each.kind == "metric-missing" for s in each.subjects}
    return frozenset(e.key for e in silent if e.is_overdue or format_series(e.key) in subjects)


def _end_if_outdated(
    row: SeriesExcursion, series: StoredSeries | None, workload: Workload | None, now: float
) -> SeriesExcursion:
    """Mark an excursion (a period beyond a sensor's limit) as ended if its readings are stale.

    This applies only if the readings carry the sensor's own timestamp and no alert has started.
    Only the returned row is changed. The stored excursion stays open, so a current reading beyond
    the limit still starts its alert.
    """
    excursion = row.excursion
    if excursion.ended_at or row.has_alert or series is None or workload is None:
        return row
    if not any(entry.time and row.key.name in entry.values for entry in workload.collect):
        return row
    end = excursion.last_at + series.newest.seconds
    stale_at = end + hold_time(workload.stale_after, series.newest.seconds)
    if now <= stale_at + series.send_every + DELIVERY_TIME:
        return row
    # A sensor whose clock is hours behind must not send a notification with each reading.
    return replace(row, excursion=replace(excursion, ended_at=row.notified_until or end))


def _relies_on_history(writer: StateWriter) -> bool:
    """Flat posts alone have topics of their own, so a fault of their history raises no alert."""
    workloads = (w for each in writer.state.ledger.deployments.values() for w in each.workloads)
    has_sensors = any(key.sensor for key in writer.series.database.series)
    return has_sensors or any(each.alerts or each.collect for each in workloads)


def _replicas_with_rules(rows: FleetRows, lookup: RuleLookup) -> Iterator[tuple[str, ReplicaRow]]:
    """Yield replicas with their sources. In a handover, the new owner comes last."""
    for row in sorted(rows.current_replicas, key=lambda each: (bool(each.wanted), each.term)):
        workload = lookup.workload(row.deployment, row.workload, row.revision)
        if workload and not lookup.is_stopped(row.deployment, row.workload):
            source = sources.replica_source(row.slot, workload, row.node)
            is_watched = workload.alerts or source in lookup.history
            if is_watched and (row.node or source == row.slot):
                yield source, replace(row, site=row.site or names.site_and_number(source)[0])


def _awaited_sources(
    rows: FleetRows, series: Iterable[StoredSeries], lookup: RuleLookup
) -> Iterator[str]:
    """Yield the sources of readings (replicas) at sites that wait for a replacement device.

    A site whose devices have never reported counts too. The caller treats these sources as still
    running, although no device has them. Deleted and stopped workloads are left out.
    """
    sites = set(rows.awaited_replacements)
    for site, devices in rows.devices_by_site.items():
        if not any(rows.reported_at.get(each.name) for each in devices):  # it has only just joined
            sites.add(site)
    for source in {each.key.source for each in series if each.site in sites}:
        owner = sources.split_source(source)
        if lookup.workload(*owner, 0) and not lookup.is_stopped(*owner):
            yield source


def _should_record(row: ReplicaRow) -> bool:
    return bool(row.wanted) and not conditions.is_paused(row)
