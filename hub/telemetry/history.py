"""A day of what every device measured.

Five minutes are one point (`hub.telemetry.block`). The hour that goes on is open, those
before it are packed: a device with 22 figures takes 50 kB at most. Once written, they
are read from the disk when somebody asks (`hub.telemetry.keeping`). What comes late, as
from a device that was offline, is put where it belongs.
"""

import sys
from collections.abc import Iterable, Iterator, Mapping
from types import MappingProxyType
from typing import SupportsBytes

from msgspec import Struct

from edge.api.telemetry import Point
from edge.telemetry.messages import Told
from hub.telemetry import block
from hub.telemetry.block import Rows

__all__ = ["History", "Point"]

KEPT_FOR = 24 * 3600.0
TRAFFIC = ("net_rx_bytes", "net_tx_bytes")
"""Counters of a device of which people ask how quickly they grow now."""
KEYS_MAX = 256
"""Figures of one device: its own 30, and those of 20 workloads."""
Keys = Iterable[str]


class _Counted(Struct, frozen=True):
    """A counter when it was told last."""

    at: float
    value: float
    speed: float | None = None
    """By how much it grew in a second since it was told before."""


class _Device(Struct):
    """What one device said."""

    at: float = 0.0
    """When it said something last, by the hub's clock."""
    latest: dict[str, float] = {}
    traffic: dict[str, _Counted] = {}
    open: dict[int, Rows] = {}
    """By number of the hour."""
    packed: dict[int, SupportsBytes] = {}


class History:
    """What devices measured, by name of the device; ``now`` is epoch seconds."""

    def __init__(self) -> None:
        self._devices: dict[str, _Device] = {}
        self.changed: set[int] = set()
        """Hours that are not written as they are here."""

    def take(self, node: str, told: Told, now: float) -> int:
        """Take in figures; return how many were too many for one device.

        A clock that is ahead of ours measures now; what is older than a day is too
        late.
        """
        front = f"{told.workload}/" if told.workload else ""
        values = {front + key: span for key, span in told.stretch.series.items()}
        measured_at = min(told.stretch.at, now)
        if measured_at <= now - KEPT_FOR:
            return 0
        device = self._devices.setdefault(node, _Device())
        kept = {
            key: span
            for key, span in values.items()
            if key in device.latest or len(device.latest) < KEYS_MAX
        }
        hour = block.number(measured_at)
        rows = self._opened(device, hour)
        for key, span in kept.items():
            block.add(rows, key, measured_at, span)
        if measured_at >= device.at:
            device.latest.update({key: span.last for key, span in kept.items()})
            device.at = measured_at
            for key in TRAFFIC:
                if counter := kept.get(key):
                    before = device.traffic.get(key)
                    device.traffic[key] = _counted(before, measured_at, counter.last)
        self.changed.add(hour)
        return len(values) - len(kept)

    def latest(self, node: str) -> Mapping[str, float]:
        """Return the newest value of each figure of a device."""
        device = self._devices.get(node)
        return MappingProxyType(device.latest if device else {})

    def speeds(self, node: str) -> dict[str, float]:
        """Return by how much a device's traffic grows in a second, as it said last."""
        device = self._devices.get(node) or _Device()
        found = ((key, each.speed) for key, each in device.traffic.items())
        return {key: speed for key, speed in found if speed is not None}

    def heard_at(self, node: str) -> float:
        """Return when a device measured something last, 0 for never."""
        device = self._devices.get(node)
        return device.at if device else 0.0

    def series(self, node: str, key: str) -> tuple[Point, ...]:
        """Return the last day of one figure, oldest first."""
        return self.day(node, (key,))[key]

    def day(self, node: str, keys: Keys) -> dict[str, tuple[Point, ...]]:
        """Return the last day of some figures: cheaper than one after the other."""
        device = self._devices.get(node) or _Device()
        hours = [rows for _, rows in sorted(_hours(device))]
        since = device.at - KEPT_FOR
        return {
            key: tuple(
                point
                for rows in hours
                if key in rows
                for point in block.points(rows[key])
                if point.at > since
            )
            for key in keys
        }

    @property
    def nodes(self) -> tuple[str, ...]:
        """Return the devices that said something."""
        return tuple(sorted(self._devices))

    def settle(self, node: str, now: float) -> None:
        """Pack the hours of a device that are over, and drop those of yesterday."""
        device = self._devices.get(node)
        if device is None:
            return
        first, current = block.number(now - KEPT_FOR), block.number(now)
        for hour in [each for each in device.open if each != current]:
            device.packed[hour] = block.pack(device.open.pop(hour))
        for hour in [each for each in device.packed if each < first]:
            del device.packed[hour]
        if not device.packed and not device.open:
            del self._devices[node]

    def block(self, node: str, hour: int) -> bytes:
        """Return an hour of a device to be written down, b"" for none."""
        device = self._devices.get(node) or _Device()
        rows = device.open.get(hour)
        return block.pack(rows) if rows else bytes(device.packed.get(hour, b""))

    def restore(self, node: str, hour: int, packed: SupportsBytes) -> None:
        """Take in an hour that was written down; the newest one last."""
        self._devices.setdefault(node, _Device()).packed[hour] = packed

    def shelve(self, node: str, hour: int, written: SupportsBytes) -> None:
        """Let go of a packed hour that is on the disk, unless it changed since."""
        device = self._devices.get(node)
        if device and hour in device.packed and hour not in self.changed:
            device.packed[hour] = written

    def recall(self) -> None:
        """Know the latest figures again, by the newest hour of each device."""
        for device in self._devices.values():
            rows = _rows(device.packed[max(device.packed)]) if device.packed else {}
            for key, row in rows.items():
                *_, last = block.points(row[-block.WIDTH :])
                device.latest[sys.intern(key)] = last.last
                device.at = max(device.at, last.at)

    @staticmethod
    def _opened(device: _Device, hour: int) -> Rows:
        if hour not in device.open:
            for over in [each for each in device.open if each < hour]:
                device.packed[over] = block.pack(device.open.pop(over))
            device.open[hour] = _rows(device.packed.pop(hour, b""))
        return device.open[hour]


def _counted(before: _Counted | None, at: float, value: float) -> _Counted:
    """Return a counter as it is now; it begins again at 0 when a device starts."""
    if before is None or at <= before.at:
        return before or _Counted(at, value)
    grown = value - before.value if value >= before.value else value
    return _Counted(at, value, grown / (at - before.at))


def _hours(device: _Device) -> Iterator[tuple[int, Rows]]:
    """Yield what is known of each hour."""
    yield from device.open.items()
    for hour, packed in device.packed.items():
        yield hour, _rows(packed)


def _rows(packed: SupportsBytes) -> Rows:
    """Return an hour; a disk may have damaged it, and then it is an empty one."""
    try:
        return block.unpack(data) if (data := bytes(packed)) else {}
    except ValueError:
        return {}
