"""Batches of application metrics, as a device sends them."""

import json
from collections.abc import Sequence

from tests.support import builders

NOW = int(builders.NOW)
SOURCE = "cold/mqtt~home"


def encode_batch(
    *points: tuple[int, float, float, float],
    of: str = SOURCE,
    sensors: Sequence[str] = ("freezer",),
    name: str = "temp_c",
    times: Sequence[Sequence[float]] = (),
    **changes: object,
) -> bytes:
    """Return a batch with the same points for each sensor; by default one point at `NOW`."""
    shared = {"of": of, "name": name, "points": points or [(0, 0.0004, 2, 3)]}
    if times:
        shared["times"] = times
    series = [{"sensor": each, **shared} for each in sensors]
    return json.dumps({"id": "b1", "at": NOW, "for_s": 60, "series": series, **changes}).encode()
