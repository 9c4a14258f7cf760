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

Degrade = Literal["last", "extremes", "mean", "drop"]
Kind = Literal["gauge", "counter"]
"""A counter only increases, until it resets to 0."""
Subject = Literal["device", "workload"]
BOTH: tuple[Subject, ...] = ("device", "workload")
DEVICE: tuple[Subject, ...] = ("device",)
WORKLOAD: tuple[Subject, ...] = ("workload",)

APP = "app_"
"""The prefix of all custom metrics that a workload publishes."""
APP_NAME = re.compile(r"[a-z][a-z0-9_]{0,39}")
LOWEST, HIGHEST = "_min", "_max"
SAID: Mapping[str, Degrade] = {"_total": "last", "_mean": "mean", "_now": "drop"}
"""Suffix of a custom metric → its aggregation; all others keep extremes."""


class Key(Struct, frozen=True, kw_only=True):
    """The name, unit, description and aggregation of a built-in metric."""

    name: str
    unit: str
    text: str
    degrade: Degrade
    kind: Kind = "gauge"
    of: tuple[Subject, ...] = DEVICE


TABLE = (
    Key(
        name="cpu_percent",
        unit="%",
        text="CPU usage; 100 means all cores",
        degrade="mean",
        of=BOTH,
    ),
    Key(
        name="load_1m",
        unit="processes",
        text="load average over one minute",
        degrade="drop",
    ),
    Key(
        name="mem_used_bytes",
        unit="bytes",
        text="memory in use, excluding reclaimable caches",
        degrade="extremes",
        of=BOTH,
    ),
    Key(
        name="mem_total_bytes",
        unit="bytes",
        text="total memory of the device",
        degrade="drop",
    ),
    Key(
        name="disk_free_bytes",
        unit="bytes",
        text="free space on the file system that stores images",
        degrade="last",
    ),
    Key(
        name="disk_total_bytes",
        unit="bytes",
        text="size of the file system that stores images",
        degrade="drop",
    ),
    Key(
        name="inodes_free_percent",
        unit="%",
        text="free inodes on the file system that stores images",
        degrade="last",
    ),
    Key(
        name="temp_c",
        unit="°C",
        text="CPU temperature",
        degrade="extremes",
    ),
    Key(
        name="throttled_percent",
        unit="%",
        text="share of time the CPU was throttled by heat or low voltage",
        degrade="mean",
    ),
    Key(
        name="uptime_s",
        unit="seconds",
        text="time since the device started",
        degrade="drop",
        kind="counter",
    ),
    Key(
        name="clock_offset_s",
        unit="seconds",
        text="how far the hub's clock was ahead of the device's when last compared",
        degrade="drop",
    ),
    Key(
        name="net_rx_bytes",
        unit="bytes",
        text="received from the network since the start",
        degrade="last",
        kind="counter",
        of=BOTH,
    ),
    Key(
        name="net_tx_bytes",
        unit="bytes",
        text="sent to the network since the start",
        degrade="last",
        kind="counter",
        of=BOTH,
    ),
    Key(
        name="disk_written_bytes",
        unit="bytes",
        text="written to disks since the start; writes wear out flash",
        degrade="last",
        kind="counter",
        of=BOTH,
    ),
    Key(
        name="restarts",
        unit="times",
        text="container restarts",
        degrade="last",
        kind="counter",
        of=WORKLOAD,
    ),
    Key(
        name="probe_ms",
        unit="milliseconds",
        text="duration of the health check",
        degrade="extremes",
        of=WORKLOAD,
    ),
)
KEYS: Mapping[str, Key] = {each.name: each for each in TABLE}


def degrade(name: str) -> Degrade:
    """Return how the samples of a metric are aggregated."""
    if known := KEYS.get(name):
        return known.degrade
    return next(
        (how for suffix, how in SAID.items() if name.endswith(suffix)), "extremes"
    )


def is_counter(name: str) -> bool:
    """Return whether a metric is a counter rather than a gauge."""
    known = KEYS.get(name)
    return known.kind == "counter" if known else name.endswith("_total")


def is_key(name: str) -> bool:
    """Return whether a name is a built-in metric or a valid custom one."""
    published = name.removeprefix(APP)
    return name in KEYS or (
        published != name and APP_NAME.fullmatch(published) is not None
    )
