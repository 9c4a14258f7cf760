"""MQTT metrics messages: flat JSON with the unit in each key, for any MQTT client.

Current values go to ``telemetry/system`` and
``telemetry/workload/DEPLOYMENT/WORKLOAD``. Values buffered while the hub was offline go
to ``telemetry/past``, so that no dashboard takes them for current. There ``at`` and
``for_s`` give the time window, and ``of`` names the workload.

`decode` treats its input as untrusted: any device of the fleet may have sent it.
"""

import math
from collections.abc import Iterator, Mapping
from typing import TypeGuard

import msgspec
from msgspec import Struct

from edge import topics
from edge.names import DeploymentName, FleetName, NodeName, WorkloadName, is_name
from edge.telemetry import keys
from edge.telemetry.aggregation import MetricsWindow, SeriesSummary
from edge.telemetry.keys import MAX_SUFFIX, MIN_SUFFIX
from edge.util import decoding

SYSTEM_TOPIC_SUFFIX = "telemetry/system"
BUFFERED_TOPIC_SUFFIX = "telemetry/past"
WORKLOAD_TOPIC_SUFFIX = "telemetry/workload"
TIME_KEY = "at"
DURATION_KEY = "for_s"
WORKLOAD_KEY = "of"
PAYLOAD_MAX = 16 * 1024
"""The size limit of a metrics message, in bytes.

It fits `SERIES_PER_MESSAGE_MAX` metrics with their minimum and maximum.
"""
SERIES_PER_MESSAGE_MAX = 64
METRIC_VALUE_MAX = 2.0**53
"""The largest metric value; larger integers lose precision as JSON floating-point numbers."""
DECIMAL_PLACES = 3
"""Metric values are rounded to this many places, more than small devices can measure."""


class MetricsMessage(Struct, frozen=True, kw_only=True):
    """Decoded metrics; ``workload`` is ``deployment/workload``, "" for the device."""

    workload: str
    window: MetricsWindow
    is_past: bool


def topic(fleet: FleetName, node: NodeName, leaf: str) -> str:
    """Return a device's full metrics topic for a topic suffix (``leaf``)."""
    if leaf == SYSTEM_TOPIC_SUFFIX:
        return topics.telemetry_system(fleet, node)
    if leaf == BUFFERED_TOPIC_SUFFIX:
        return topics.telemetry_past(fleet, node)
    deployment, _, workload = leaf.removeprefix(f"{WORKLOAD_TOPIC_SUFFIX}/").partition("/")
    names = DeploymentName(deployment), WorkloadName(workload)
    return topics.telemetry_workload(fleet, node, *names)


def encode(window: MetricsWindow) -> bytes:
    """Encode a message with current metrics."""
    return msgspec.json.encode(dict(_fields(window)))


def encode_buffered_metrics(workload: str, window: MetricsWindow) -> bytes:
    """Encode a message with metrics that were buffered earlier."""
    when = {TIME_KEY: round(window.at), DURATION_KEY: round(window.lasts)}
    subject = {WORKLOAD_KEY: workload} if workload else {}
    return msgspec.json.encode({**when, **subject, **dict(_fields(window))})


def decode(leaf: str, payload: bytes, now: float) -> MetricsMessage | None:
    """Decode a metrics message; return None if it is invalid.

    ``leaf`` is the topic after the device's name, and ``now`` the time of receipt.
    Unknown series and values that are not numbers are skipped.
    """
    if len(payload) > PAYLOAD_MAX:
        return None
    fields = decoding.try_decode(payload, dict[str, object])
    if fields is None:
        return None
    workload = _workload(leaf, fields)
    is_past = leaf == BUFFERED_TOPIC_SUFFIX
    if workload is None:
        return None
    numbers = {k: float(v) for k, v in fields.items() if is_number(v, at_most=METRIC_VALUE_MAX)}
    at = numbers.get(TIME_KEY, now) if is_past else now
    lasts = numbers.get(DURATION_KEY, 0.0) if is_past else 0.0
    window = MetricsWindow(at=at, lasts=lasts, series=dict(_series(numbers)))
    return MetricsMessage(workload=workload, window=window, is_past=is_past)


def is_number(value: object, *, at_most: float) -> TypeGuard[float]:
    """Return whether a value is a finite number with magnitude up to ``at_most``."""
    if isinstance(value, bool) or not isinstance(value, int | float):
        return False
    return abs(value) <= at_most and math.isfinite(value)


def _workload(leaf: str, fields: Mapping[str, object]) -> str | None:
    """Return the message's workload, "" for the device itself, or None if invalid."""
    is_buffered = leaf == BUFFERED_TOPIC_SUFFIX
    if leaf == SYSTEM_TOPIC_SUFFIX or (is_buffered and WORKLOAD_KEY not in fields):
        return ""
    prefix = f"{WORKLOAD_TOPIC_SUFFIX}/"
    name = str(fields[WORKLOAD_KEY]) if is_buffered else leaf.removeprefix(prefix)
    deployment, _, workload = name.partition("/")
    is_known = name != leaf and is_name(deployment) and is_name(workload)
    return name if is_known else None


def _fields(window: MetricsWindow) -> Iterator[tuple[str, float]]:
    for key, summary in window.series.items():
        last = _rounded(summary.last)
        yield key, last
        if keys.aggregation_of(key) != "extremes":
            continue
        for suffix, value in ((MIN_SUFFIX, summary.low), (MAX_SUFFIX, summary.high)):
            if _rounded(value) != last:
                yield key + suffix, _rounded(value)


def _rounded(value: float) -> float:
    """Round a number for a compact encoding; whole numbers become integers."""
    rounded = round(value, DECIMAL_PLACES)
    return int(rounded) if rounded == int(rounded) else rounded


def _series(numbers: Mapping[str, float]) -> Iterator[tuple[str, SeriesSummary]]:
    suffixes = (MIN_SUFFIX, MAX_SUFFIX)
    known = [key for key in numbers if keys.is_metric_name(key) and not key.endswith(suffixes)]
    for key in known[:SERIES_PER_MESSAGE_MAX]:
        last = numbers[key]
        low = min(last, numbers.get(key + MIN_SUFFIX, last))
        high = max(last, numbers.get(key + MAX_SUFFIX, last))
        yield key, SeriesSummary(low, last, high)
