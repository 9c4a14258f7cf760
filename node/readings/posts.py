"""Parses the JSON array of readings that a workload posts to its socket."""

import msgspec
from msgspec import Struct

from edge.telemetry.series import SeriesKey
from edge.util import decoding
from node.readings.recorder import Reading

EXAMPLE = '[{"sensor": "freezer-1", "values": {"temp_c": -18.2}}]'


class PostedReadings(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The values of one sensor at one time."""

    values: dict[str, float]
    sensor: str = ""
    at: float | None = None


def parse_readings(body: bytes, source: str, sender: int = 0) -> list[Reading] | str:
    """Return the readings, or why the body is invalid."""
    try:
        entries = msgspec.json.decode(body, type=list[PostedReadings])
    except decoding.DECODE_ERRORS as error:
        return f"expected an array such as {EXAMPLE}: {error}"
    return [
        Reading(SeriesKey(source, entry.sensor, name), value, entry.at, sender)
        for entry in entries
        for name, value in entry.values.items()
    ]
