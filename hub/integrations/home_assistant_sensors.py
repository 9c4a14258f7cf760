"""Application metrics in Home Assistant: a device for each sensor, an entity for each metric.

An entity is identified by its series, not by a fleet device, so it survives a failover. It reads
the hub's current value, not the devices' batches, which may contain old points.
"""

import hashlib

from edge import topics
from edge.api.series import SeriesRow
from edge.names import FleetName
from hub.integrations.home_assistant import DiscoveryJson

VALUE_INTERVAL = 60
"""Seconds between messages with a series' value. A retained value would outlive the hub."""
UNITS_BY_SUFFIX = {
    "c": {"unit_of_measurement": "°C", "device_class": "temperature"},
    "percent": {"unit_of_measurement": "%"},
}


def series_digest(row: SeriesRow) -> str:
    """Return an ID that is valid in a topic and, unlike the row's, the same on every hub."""
    return _digest(row.source, row.sensor, row.metric)


def discovery_payload(fleet: FleetName, row: SeriesRow) -> DiscoveryJson:
    """Return the discovery payload of a series. A stale value is null, which shows as unknown."""
    digest = series_digest(row)
    suffix = row.metric.removesuffix("_mean").removesuffix("_now").rpartition("_")[2]
    return {
        "name": row.metric,
        "unique_id": f"tutti_{fleet}_series_{digest}",
        "state_topic": topics.series_value(fleet, digest),
        "value_template": "{{ value_json.value }}",
        "expire_after": 5 * VALUE_INTERVAL,
        "state_class": "total_increasing" if suffix == "total" else "measurement",
        **UNITS_BY_SUFFIX.get(suffix, {}),
        "device": {
            "identifiers": [f"tutti_{fleet}_sensor_{_digest(row.source, row.sensor)}"],
            "name": f"{row.sensor} ({row.source})" if row.sensor else row.source,
            "manufacturer": "Tutti",
            "model": f"sensor of fleet {fleet}",
            "suggested_area": row.site,
        },
        "origin": {"name": "Tutti"},
    }


def _digest(*names: str) -> str:
    return hashlib.sha256("\n".join(names).encode()).hexdigest()[:24]
