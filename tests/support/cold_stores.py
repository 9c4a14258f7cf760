"""Readings and alerts for two of the corner shops: thermometers, and meters in two time zones."""

import math
from collections.abc import Mapping

import msgspec

from edge.api.alerts import AlertRow
from edge.events.details import UPDATE_EVENT
from edge.model.metrics import AlertRule
from edge.telemetry.excursions import Excursion, matching_limits
from edge.telemetry.series import SeriesKey, SeriesPoint
from hub.intake.writer import StateWriter
from hub.readings import time_zones
from hub.readings.alert_rules import SeriesAlerts
from hub.readings.records import ReceivedPoints
from tests.support import builders
from tests.support.corner_shops import NOW, at

ZONES = {"store-1": "Europe/Berlin", "store-2": "America/New_York"}
MINUTES = range(int(at("12:14")), int(at("14:14")), 60)
QUARTERS = range(int(at("14:00")) - 60 - 4 * 86_400, int(at("14:00")), 900)
RULES = {
    "thawing": AlertRule(metric="temp_c", sensors=("freezer-*",), above=-15.0),
    "warm": AlertRule(metric="temp_c", sensors=("fridge-*",), above=8.0, duration=600.0),
}
ALERTS = tuple(
    AlertRow(
        id=site,
        kind="metric-limit",
        text=f"{site}: freezer-1 temp_c has been above -15 since 13:45, peak -4.2 (rule thawing)",
        began_at=at("13:45"),
        subjects=(f"cold/mqtt~{site}",),
        sites=(site,),
        count=1,
    )
    for site in ZONES
)


def _received(site: str, sensor: str, metric: str, values: Mapping[int, float]) -> ReceivedPoints:
    points = [SeriesPoint(start, 60, value, value, value) for start, value in values.items()]
    key = SeriesKey(f"cold/mqtt~{site}", sensor, metric)
    return ReceivedPoints(key=key, node=f"{site}-gate", site=site, send_every=900, points=points)


def _thermometers(site: str) -> list[ReceivedPoints]:
    """Both freezer-1 are thawing. Both fridge-new began at 14:02, and are too warm."""
    curves = {
        "freezer-1": {e: -18.6 + max(0, e - at("13:38")) / 150 for e in MINUTES},
        "freezer-2": {e: -22 + math.sin(e / 500) for e in MINUTES},
        "fridge-1": {e: 4 + math.sin(e / 300) for e in MINUTES[::5]},
        "fridge-new": {e: 13.2 for e in MINUTES if e >= at("14:02")},
    }
    return [
        _received(site, sensor, "temp_c", {e: round(value, 1) for e, value in curve.items()})
        for sensor, curve in curves.items()
    ]


def _meter(site: str, sensor: str, last: float, step: float, missing: int = 0) -> ReceivedPoints:
    values = {start: last - step * age for age, start in enumerate(QUARTERS[::-1][missing:])}
    return _received(site, sensor, "energy_kwh_total", dict(sorted(values.items())))


async def store_readings(writer: StateWriter) -> None:
    """Store the readings, with revision 3 deployed at store-1 at 13:30."""
    zones = msgspec.json.encode(ZONES).decode()
    await writer.update_db_metadata(time_zones.TIME_ZONES_DB_KEY, lambda _: zones)
    received = [
        *(each for site in ZONES for each in _thermometers(site)),
        _meter("store-1", "main", 10_375.25, 1),
        _meter("store-2", "main", 124_269.2, 2.5),
        _meter("store-1", "solar", 5000, 0.5, missing=8),
        _meter("store-2", "boiler", 30_000, 0.5, missing=8),
    ]
    await writer.series.load()
    writer.series.database.store(received, NOW)
    workload = builders.workload(alerts=RULES)
    sources = {f"cold/mqtt~{site}": workload for site in ZONES}
    excursions = {}
    for key in (SeriesKey(source, "freezer-1", "temp_c") for source in sources):
        (limit,) = matching_limits(workload, key)
        excursions[key] = Excursion(limit=limit, began_at=at("13:45"), last_at=NOW, peak=-4.2)
    writer.series.set_alerts(SeriesAlerts(sources, excursions, running=frozenset(sources)))
    parts = {"site": "store-1", "node": "store-1-gate", "deployment": "cold", "version": 3}
    writer.backlog.add_event(UPDATE_EVENT, "cold/mqtt~store-1", "", at("13:30"), **parts)
    await writer.flush()
