"""The table of metrics: the meaning of each key, and how its samples are aggregated.

`METRICS` lists what devices report about themselves and their workloads; the table in
docs/observability.md is generated from it. A workload's custom metrics begin with
``app_``, so they never collide with new built-in keys, and their suffix selects the
aggregation.

A message covers a time window. Each series aggregates its samples in one of these ways:

* ``last``: the newest value.
* ``extremes``: the newest, plus the lowest and highest as ``KEY_min`` and ``KEY_max``
  where they differ from it.
* ``mean``: the mean.
* ``drop``: the newest value; nothing is buffered while the hub is unreachable.
"""

import re
from collections.abc import Mapping
from typing import Literal

from msgspec import Struct

Aggregation = Literal["last", "extremes", "mean", "drop"]
MetricKind = Literal["gauge", "counter"]
"""A counter only increases, until it resets to 0."""
MetricSubject = Literal["device", "workload"]
DEVICE_AND_WORKLOAD: tuple[MetricSubject, ...] = ("device", "workload")
DEVICE_ONLY: tuple[MetricSubject, ...] = ("device",)
WORKLOAD_ONLY: tuple[MetricSubject, ...] = ("workload",)

APP_PREFIX = "app_"
"""The prefix of all custom metrics that a workload publishes."""
APP_NAME = re.compile(r"[a-z][a-z0-9_]{0,39}")
MIN_SUFFIX, MAX_SUFFIX = "_min", "_max"
AGGREGATION_BY_SUFFIX: Mapping[str, Aggregation] = {
    "_total": "last",
    "_mean": "mean",
    "_now": "drop",
}
"""Suffix of a custom metric → its aggregation; all others keep extremes."""


class MetricDefinition(Struct, frozen=True, kw_only=True):
    """The name, unit, description and aggregation of a built-in metric."""

    name: str
    unit: str
    text: str
    aggregation: Aggregation
    kind: MetricKind = "gauge"
    subjects: tuple[MetricSubject, ...] = DEVICE_ONLY


METRICS = (
    MetricDefinition(
        name="cpu_percent",
        unit="%",
        text="CPU usage; 100 means all cores",
        aggregation="mean",
        subjects=DEVICE_AND_WORKLOAD,
    ),
    MetricDefinition(
        name="load_1m", unit="processes", text="load average over one minute", aggregation="drop"
    ),
    MetricDefinition(
        name="mem_used_bytes",
        unit="bytes",
        text="memory in use, excluding reclaimable caches",
        aggregation="extremes",
        subjects=DEVICE_AND_WORKLOAD,
    ),
    MetricDefinition(
        name="mem_total_bytes", unit="bytes", text="total memory of the device", aggregation="drop"
    ),
    MetricDefinition(
        name="disk_free_bytes",
        unit="bytes",
        text="free space on the file system that stores images",
        aggregation="last",
    ),
    MetricDefinition(
        name="disk_total_bytes",
        unit="bytes",
        text="size of the file system that stores images",
        aggregation="drop",
    ),
    MetricDefinition(
        name="inodes_free_percent",
        unit="%",
        text="free inodes on the file system that stores images",
        aggregation="last",
    ),
    MetricDefinition(name="temp_c", unit="°C", text="CPU temperature", aggregation="extremes"),
    MetricDefinition(
        name="throttled_percent",
        unit="%",
        text="share of time the CPU was throttled by heat or low voltage",
        aggregation="mean",
    ),
    MetricDefinition(
        name="uptime_s",
        unit="seconds",
        text="time since the device started",
        aggregation="drop",
        kind="counter",
    ),
    MetricDefinition(
        name="clock_offset_s",
        unit="seconds",
        text="how far the hub's clock was ahead of the device's when last compared",
        aggregation="drop",
    ),
    MetricDefinition(
        name="net_rx_bytes",
        unit="bytes",
        text="received from the network since the start",
        aggregation="last",
        kind="counter",
        subjects=DEVICE_AND_WORKLOAD,
    ),
    MetricDefinition(
        name="net_tx_bytes",
        unit="bytes",
        text="sent to the network since the start",
        aggregation="last",
        kind="counter",
        subjects=DEVICE_AND_WORKLOAD,
    ),
    MetricDefinition(
        name="disk_written_bytes",
        unit="bytes",
        text="written to disks since the start; writes wear out flash",
        aggregation="last",
        kind="counter",
        subjects=DEVICE_AND_WORKLOAD,
    ),
    MetricDefinition(
        name="restarts",
        unit="times",
        text="container restarts",
        aggregation="last",
        kind="counter",
        subjects=WORKLOAD_ONLY,
    ),
    MetricDefinition(
        name="probe_ms",
        unit="milliseconds",
        text="duration of the health check",
        aggregation="extremes",
        subjects=WORKLOAD_ONLY,
    ),
)
METRICS_BY_NAME: Mapping[str, MetricDefinition] = {each.name: each for each in METRICS}


def aggregation_of(name: str) -> Aggregation:
    """Return how the samples of a metric are aggregated."""
    if known := METRICS_BY_NAME.get(name):
        return known.aggregation
    return next(
        (how for suffix, how in AGGREGATION_BY_SUFFIX.items() if name.endswith(suffix)), "extremes"
    )


def is_counter(name: str) -> bool:
    """Return whether a metric is a counter rather than a gauge."""
    known = METRICS_BY_NAME.get(name)
    return known.kind == "counter" if known else name.endswith("_total")


def is_metric_name(name: str) -> bool:
    """Return whether a name is a built-in metric or a valid custom one."""
    published = name.removeprefix(APP_PREFIX)
    return name in METRICS_BY_NAME or (
        published != name and APP_NAME.fullmatch(published) is not None
    )
