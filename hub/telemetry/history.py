"""The last 24 hours of every device's metrics.

One point covers five minutes (`hub.telemetry.block`). The current hour is uncompressed
and earlier hours are compressed: a device with 22 metrics takes at most 50 kB. Once
saved, hours are read from disk on demand (`hub.telemetry.storage`). Late data, such as
from a device that was offline, is inserted in time order.
"""

import sys
from collections.abc import Iterable, Iterator, Mapping
from typing import SupportsBytes

from msgspec import Struct, field

from edge.api.telemetry import TelemetryPoint
from edge.telemetry.aggregation import SeriesSummary
from edge.telemetry.keys import CUSTOM_METRIC_PREFIX
from edge.telemetry.messages import MetricsMessage
from edge.util.units import DAY
from hub.telemetry import block
from hub.telemetry.block import UncompressedBlock
from hub.telemetry.latest import LatestValues, Series, WorkloadExpiry

RETENTION = DAY
NETWORK_TRAFFIC_METRICS = ("net_rx_bytes", "net_tx_bytes")
"""The byte counters from which a device's current network throughput is computed."""
METRICS_PER_DEVICE_MAX = 256
"""The limit on metrics per device: enough for 30 system metrics plus those of 20 workloads."""
METRICS_PER_HOUR_MAX = 3 * METRICS_PER_DEVICE_MAX
"""The limit for one hour of history, which also holds the metrics that expired in that hour."""


class _CounterSample(Struct, frozen=True, gc=False):
    """The last reported value of a counter."""

    at: float
    value: float
    speed: float | None = None
    """The counter's increase per second since the previous report."""


class _Device(Struct):
    """The stored metrics of one device."""

    at: float = 0.0
    """The time of the device's newest metrics, by the hub's clock."""
    message_interval: float = 0.0
    """Seconds between its rounds of live messages, which do not state their window."""
    latest: LatestValues = field(default_factory=LatestValues)
    traffic: dict[str, _CounterSample] = {}
    open: dict[int, UncompressedBlock] = {}
    """The hours of metrics that are not compressed yet, by hours since the Unix epoch."""
    packed: dict[int, SupportsBytes] = {}

    def update(self, values: Mapping[str, SeriesSummary], at: float) -> None:
        """Record current values, and the network throughput that follows from them."""
        self.at = at
        for key, summary in values.items():
            self.latest.update(key, summary, at, self.message_interval)
            if key in NETWORK_TRAFFIC_METRICS:
                self.traffic[key] = _update_counter(self.traffic.get(key), at, summary.last)
        self.latest.trim()


class MetricsHistory:
    """Device metrics by device name; ``now`` is Unix time in seconds."""

    def __init__(self) -> None:
        self._devices: dict[str, _Device] = {}
        self.unsaved_hours: set[int] = set()
        """Hours that have changed since they were last saved."""

    def record(self, node: str, message: MetricsMessage, now: float) -> int:
        """Store metrics; return how many were dropped because of the per-device limit.

        Timestamps in the future count as now. Data older than a day is ignored.
        """
        prefix = f"{message.workload}/" if message.workload else ""
        values = {prefix + key: span for key, span in message.window.series.items()}
        measured_at = min(message.window.at, now)
        if measured_at <= now - RETENTION:
            return 0
        device = self._devices.setdefault(node, _Device())
        is_current = device.latest.is_current
        has_room = (
            len(device.latest.series) < METRICS_PER_DEVICE_MAX
            or len(device.latest.active_keys()) < METRICS_PER_DEVICE_MAX
        )
        accepted = {key: span for key, span in values.items() if has_room or is_current(key)}
        hour = block.hour_index(measured_at)
        rows = self._open_hour(device, hour)
        for key, span in accepted.items():
            if key in rows or len(rows) < METRICS_PER_HOUR_MAX:
                block.add_point(rows, key, measured_at, span, is_late=message.is_past)
        if message.is_past:  # a slow sensor's newest value may date from the outage
            for key in filter(is_current, accepted):
                if device.latest.series[key].at < measured_at < now:
                    device.latest.update(key, accepted[key], measured_at, message.window.lasts)
        elif measured_at >= min(device.at, now):
            device.update(accepted, measured_at)
            if not message.workload:
                device.message_interval = device.latest.shortest_interval(accepted)
                device.latest.expire(measured_at)
        self.unsaved_hours.add(hour)
        return len(values) - len(accepted)

    def set_workloads(self, node: str, workloads: Iterable[str]) -> None:
        """Record which workloads a device has, each as ``deployment/workload``."""
        if device := self._devices.get(node):
            device.latest.set_workloads(workloads)

    def set_expiries(self, node: str, workloads: Mapping[str, WorkloadExpiry]) -> None:
        if device := self._devices.get(node):
            device.latest.workloads = workloads

    def latest(self, node: str) -> Mapping[str, float]:
        """Return the newest value of each metric that a device still reports."""
        device = self._devices.get(node)
        return device.latest.current() if device else {}

    def latest_value(self, node: str, key: str, default: float) -> float:
        """Return the current value of one of a device's metrics, or ``default``."""
        device = self._devices.get(node)
        if device is None or not device.latest.is_current(key):
            return default
        return device.latest.series[key].value

    def known_keys(self, node: str) -> tuple[str, ...]:
        """Return the keys of a device's metrics, including those that expired recently."""
        device = self._devices.get(node)
        return tuple(device.latest.series) if device else ()

    def export_custom_series(self) -> dict[str, dict[str, Series]]:
        """Return each device's custom series, whose intervals can take days to learn again."""
        exported: dict[str, dict[str, Series]] = {}
        for node, device in self._devices.items():
            for key, series in device.latest.series.items():
                if f"/{CUSTOM_METRIC_PREFIX}" in key:
                    exported.setdefault(node, {})[key] = series
        return exported

    def network_traffic_rates(self, node: str) -> dict[str, float]:
        """Return a device's latest network traffic rates, in bytes per second."""
        device = self._devices.get(node) or _Device()
        pairs = ((key, each.speed) for key, each in device.traffic.items())
        return {key: speed for key, speed in pairs if speed is not None}

    def last_measured_at(self, node: str) -> float:
        """Return the time of a device's newest metrics, or 0 if there are none."""
        device = self._devices.get(node)
        return device.at if device else 0.0

    def points_of_last_day(
        self, node: str, keys: Iterable[str]
    ) -> dict[str, tuple[TelemetryPoint, ...]]:
        """Return the last 24 hours of data points for these metrics of a device, oldest first."""
        device = self._devices.get(node) or _Device()
        hours = [rows for _, rows in sorted(_hours(device))]
        since = device.at - RETENTION

        def points(key: str) -> Iterator[TelemetryPoint]:
            return (p for rows in hours if key in rows for p in block.iter_data_points(rows[key]))

        return {key: tuple(point for point in points(key) if point.at > since) for key in keys}

    @property
    def device_names(self) -> tuple[str, ...]:
        """Return the names of the devices that have metrics."""
        return tuple(sorted(self._devices))

    def compact(self, node: str, now: float) -> None:
        """Compress a device's finished hours and drop those older than a day."""
        device = self._devices.get(node)
        if device is None:
            return
        first = block.hour_index(now - RETENTION)
        current = block.hour_index(now)
        for hour in [each for each in device.open if each != current]:
            device.packed[hour] = block.compress_block(device.open.pop(hour))
        for hour in [each for each in device.packed if each < first]:
            del device.packed[hour]
        if not device.packed and not device.open:
            del self._devices[node]

    def export_compressed_hour(self, node: str, hour: int) -> bytes:
        """Return one hour of a device's metrics, compressed for saving; b"" if there are none."""
        device = self._devices.get(node) or _Device()
        rows = device.open.get(hour)
        return block.compress_block(rows) if rows else bytes(device.packed.get(hour, b""))

    def load_saved_hour(self, node: str, hour: int, packed: SupportsBytes) -> None:
        """Load one saved hour of a device's metrics; load the newest hour last."""
        self._devices.setdefault(node, _Device()).packed[hour] = packed

    def evict_to_disk(self, node: str, hour: int, written: SupportsBytes) -> None:
        """Free one hour of metrics from memory once it is on disk, unless it changed since."""
        device = self._devices.get(node)
        if device and hour in device.packed and hour not in self.unsaved_hours:
            device.packed[hour] = written

    def rebuild_latest_values(self, saved: Mapping[str, Mapping[str, Series]]) -> None:
        """Rebuild the latest values from the saved series and the most recent hour of history."""
        for node, device in self._devices.items():
            series = device.latest.series
            series.update(saved.get(node, {}))
            rows = _rows(device.packed[max(device.packed)]) if device.packed else {}
            for key, row in rows.items():
                *_, last = block.iter_data_points(row[-block.FIELDS_PER_POINT :])
                if key not in series or series[key].at < last.at:
                    series[sys.intern(key)] = Series(last.last, last.at)
                device.at = max(device.at, last.at)

    @staticmethod
    def _open_hour(device: _Device, hour: int) -> UncompressedBlock:
        if hour not in device.open:
            for finished in [each for each in device.open if each < hour]:
                device.packed[finished] = block.compress_block(device.open.pop(finished))
            device.open[hour] = _rows(device.packed.pop(hour, b""))
        return device.open[hour]


def _update_counter(before: _CounterSample | None, at: float, value: float) -> _CounterSample:
    """Return a counter's new value and rate, allowing for a reset at boot."""
    if before is None or at <= before.at:
        return before or _CounterSample(at, value)
    increase = value - before.value if value >= before.value else value
    return _CounterSample(at, value, increase / (at - before.at))


def _hours(device: _Device) -> Iterator[tuple[int, UncompressedBlock]]:
    """Yield the index and the uncompressed metrics of each hour of a device's history."""
    yield from device.open.items()
    for hour, packed in device.packed.items():
        yield hour, _rows(packed)


def _rows(packed: SupportsBytes) -> UncompressedBlock:
    """Decompress one hour of metrics; data that is corrupt on disk counts as empty."""
    try:
        return block.decompress_block(data) if (data := bytes(packed)) else {}
    except ValueError:
        return {}
