"""The table of metrics: the meaning of each key, and how its samples are aggregated.

`METRICS` lists what devices report about themselves and their workloads; the table in
docs/reference/metrics.md is generated from it. A workload's custom metrics begin with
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
"""A metric's type: a gauge, or a counter, which only increases until it resets to 0."""
MetricScope = Literal["device", "workload"]
DEVICE_AND_WORKLOAD: tuple[MetricScope, ...] = ("device", "workload")
DEVICE_ONLY: tuple[MetricScope, ...] = ("device",)
WORKLOAD_ONLY: tuple[MetricScope, ...] = ("workload",)

CUSTOM_METRIC_PREFIX = "app_"
"""The prefix of all custom metrics that a workload publishes."""
CUSTOM_METRIC_PATTERN = re.compile(r"[a-z][a-z0-9_]{0,39}")
MIN_SUFFIX = "_min"
MAX_SUFFIX = "_max"
AGGREGATION_BY_SUFFIX: Mapping[str, Aggregation] = {
    "_total": "last",
    "_mean": "mean",
    "_now": "drop",
}
"""Name suffix of a custom metric → how its samples are aggregated (default: ``extremes``)."""


class MetricDefinition(Struct, frozen=True):
    """The name, unit, description and aggregation of a built-in metric."""

    name: str
    unit: str
    text: str
    aggregation: Aggregation
    kind: MetricKind = "gauge"
    subjects: tuple[MetricScope, ...] = DEVICE_ONLY


METRICS = (
    MetricDefinition(
        "cpu_percent",
        "%",
        "CPU usage, as a share of all cores",
        "mean",
        subjects=DEVICE_AND_WORKLOAD,
    ),
    MetricDefinition("load_1m", "processes", "load average over one minute", "drop"),
    MetricDefinition(
        "mem_used_bytes",
        "bytes",
        "memory in use, excluding reclaimable caches",
        "extremes",
        subjects=DEVICE_AND_WORKLOAD,
    ),
    MetricDefinition("mem_total_bytes", "bytes", "total memory of the device", "drop"),
    MetricDefinition(
        "disk_free_bytes", "bytes", "free space on the file system that stores images", "last"
    ),
    MetricDefinition(
        "disk_total_bytes", "bytes", "size of the file system that stores images", "drop"
    ),
    MetricDefinition(
        "inodes_free_percent", "%", "free inodes on the file system that stores images", "last"
    ),
    MetricDefinition("temp_c", "°C", "CPU temperature", "extremes"),
    MetricDefinition(
        "throttled_percent",
        "%",
        "share of time the CPU was throttled by heat or low voltage",
        "mean",
    ),
    MetricDefinition("uptime_s", "seconds", "time since the device started", "drop", "counter"),
    MetricDefinition(
        "clock_offset_s",
        "seconds",
        "how far the hub's clock was ahead of the device's when last compared",
        "drop",
    ),
    MetricDefinition(
        "net_rx_bytes",
        "bytes",
        "total bytes received from the network",
        "last",
        "counter",
        DEVICE_AND_WORKLOAD,
    ),
    MetricDefinition(
        "net_tx_bytes",
        "bytes",
        "total bytes sent to the network",
        "last",
        "counter",
        DEVICE_AND_WORKLOAD,
    ),
    MetricDefinition(
        "mesh_relayed_bytes",
        "bytes",
        "total heartbeat traffic through the broker",
        "last",
        "counter",
    ),
    MetricDefinition(
        "disk_written_bytes",
        "bytes",
        "total bytes written to disks; writes wear out flash storage",
        "last",
        "counter",
        DEVICE_AND_WORKLOAD,
    ),
    MetricDefinition("restarts", "times", "container restarts", "last", "counter", WORKLOAD_ONLY),
    MetricDefinition(
        "probe_ms",
        "milliseconds",
        "duration of the health check",
        "extremes",
        subjects=WORKLOAD_ONLY,
    ),
)
METRICS_BY_NAME: Mapping[str, MetricDefinition] = {each.name: each for each in METRICS}


def aggregation_of(name: str) -> Aggregation:
    """Return how the samples of a metric are aggregated."""
    if known := METRICS_BY_NAME.get(name):
        return known.aggregation
    matches = (how for suffix, how in AGGREGATION_BY_SUFFIX.items() if name.endswith(suffix))
    return next(matches, "extremes")


def is_metric_name(name: str) -> bool:
    """Return whether a name is a built-in metric or a valid custom one."""
    is_custom = name.startswith(CUSTOM_METRIC_PREFIX) and CUSTOM_METRIC_PATTERN.fullmatch(
        name.removeprefix(CUSTOM_METRIC_PREFIX)
    )
    return name in METRICS_BY_NAME or bool(is_custom)
