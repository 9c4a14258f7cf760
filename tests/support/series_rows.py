"""Rows of application metrics, as the hub lists them."""

import itertools
from typing import Any

from edge.api.series import SeriesRow

NOW = 1_800_000_000
_IDS = itertools.count(1)


def series_row(
    site: str, sensor: str = "", metric: str = "temp_c", value: float | None = 1.0, **changes: Any
) -> SeriesRow:
    """Return a series of the deployment ``cold``; without a value, it is stale."""
    fields = {
        "id": next(_IDS),
        "deployment": "cold",
        "source": f"cold/mqtt~{site}",
        "node": f"{site}-1",
        "at": NOW - 60,
        "window": 60,
        "send_every": 60,
        "stale_after": 900,
        "low": value,
        "high": value,
        "state": "stale" if value is None else "ok",
    }
    return SeriesRow(site=site, sensor=sensor, metric=metric, value=value, **fields | changes)
