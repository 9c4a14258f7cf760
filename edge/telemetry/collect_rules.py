"""Applies a ``collect`` entry to one message. Devices and ``edgectl metrics dry-run`` share this.

A fault in one item or field of a message never affects the others.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Literal, NamedTuple

from edge.model.metrics import Collect
from edge.telemetry import collect_payloads
from edge.telemetry.collect_payloads import ABSENT, ItemKeys
from edge.telemetry.excursions import matches_sensor
from edge.telemetry.series import READING_AGE_MAX, READING_LEAD_MAX
from edge.util.units import DAY, HOUR, KIB, MINUTE

TOPIC_PART = "+"
KEYS_PART = "*"
ROOT_PREFIX = "$."
PACKET_MAX = 64 * KIB
"""Larger messages, such as Zigbee2MQTT's list of devices, are not read."""
ITEMS_PACKET_MAX = 256 * KIB
"""The same for entries with ``each``. A list of 1,024 tags has about 100 KiB."""
VALUES_MAX = 4096
"""The most values that an entry reads from one message. An item without any counts as one."""
CLOCK_TOLERANCE = MINUTE
"""A time this close to the device's counts as the time of receipt.

Otherwise a sensor's slow clock would put current readings into windows that are already closed.
"""
ZONE_ERROR_MAX = 15 * HOUR
"""A time up to this far ahead is taken for a wrong time zone, which must not hide an alarm."""
INVALID_JSON = "the message is invalid JSON"
NO_FIELDS = "the message has none of the fields in `values`"
_WORD = re.compile(r"[A-Za-z][A-Za-z _-]{0,23}")

FaultKind = Literal["value", "name", "time", "size", "unselected"]


class ReceiptTime(NamedTuple):
    """The device's clocks when a message arrived."""

    now: float
    wall: float
    """The system clock, which may be wrong. A program on the device stamps its messages with it."""
    is_known: bool = True
    """False while ``now`` is an estimate."""


class CollectedValue(NamedTuple):
    """One reading extracted from an MQTT message: a sensor, a metric, its value and its time."""

    sensor: str
    metric: str
    value: float
    at: float | None = None
    """None for the time of receipt."""
    stated_at: float | None = None
    """The time in the message, if it has one."""

    @property
    def series(self) -> tuple[str, str]:
        return self.sensor, self.metric


class CollectFault(NamedTuple):
    """Why a part of a message gave no reading, or gave one without its own timestamp."""

    kind: FaultKind
    reason: str
    metrics: tuple[str, ...] = ()
    """The metrics whose fields it has."""


class _Item(NamedTuple):
    topic_name: str
    document: object
    keys: ItemKeys
    content: object

    def find(self, path: str) -> object:
        if path.startswith(ROOT_PREFIX):
            return collect_payloads.find_field(self.document, path.removeprefix(ROOT_PREFIX))
        return collect_payloads.find_field(self.content, path)


def packet_max(entries: Iterable[Collect]) -> int:
    """Return the size limit of the messages for entries that share a subscription."""
    return ITEMS_PACKET_MAX if any(entry.each for entry in entries) else PACKET_MAX


def apply_entry(
    entry: Collect, topic_name: str, document: object, time: ReceiptTime
) -> Iterator[list[CollectedValue | CollectFault]]:
    """Extract the readings that a ``collect`` entry selects from one MQTT message.

    ``document`` is the decoded payload. An item is a part of the message that the entry's ``each``
    path selects. One list of readings and faults is yielded for each item, so that the caller can
    pause within a large message.
    """
    count = 0
    for keys, content in collect_payloads.find_items(document, entry.each):
        item = _Item(topic_name, document, keys, content)
        fields = {name: item.find(path) for name, path in entry.values.items()}
        fields = {name: value for name, value in fields.items() if value is not ABSENT}
        count += len(fields) or 1
        if count > VALUES_MAX:
            reason = f"only the first {VALUES_MAX} values of {entry.each} are read"
            yield [CollectFault("size", reason)]
            return
        yield (
            list(_read_item(entry, item, fields, time)) if fields and content is not ABSENT else []
        )


def in_time_order(values: list[CollectedValue], now: float) -> list[CollectedValue]:
    """Sort readings by their timestamps, because some batches begin with the newest."""
    return sorted(values, key=lambda each: now if each.stated_at is None else each.stated_at)


def describe_stale_sensors(
    values: list[CollectedValue], now: float, stale_after: float
) -> Iterator[str]:
    """Yield a warning for each sensor whose readings are all older than ``stale_after``.

    A sensor with the wrong time zone would otherwise stop raising alerts unnoticed.
    """
    current = {e.sensor for e in values if e.at is None or now - e.at <= stale_after}
    for sensor in sorted({each.sensor for each in values} - current):
        yield f"the reading of {sensor} is older than `stale_after`, so it starts no alert"


def _read_item(
    entry: Collect, item: _Item, fields: dict[str, object], time: ReceiptTime
) -> Iterator[CollectedValue | CollectFault]:
    metrics = tuple(fields)
    try:
        sensor = _name_sensor(entry, item)
    except LookupError as error:
        yield CollectFault("name", f"a sensor has no name in {error.args[0]}", metrics)
        return
    if entry.only and not any(matches_sensor(each, sensor) for each in entry.only):
        yield CollectFault("unselected", f"`only` leaves out the sensor {sensor}", metrics)
        return
    at = stated_at = None
    if entry.time:
        try:
            stated_at = collect_payloads.to_time(item.find(entry.time), entry.zone, time.now)
        except ValueError as error:  # nothing says that it is old, and it may be an alarm
            reason = f"the time of {sensor} in {entry.time} {error}; using the time of receipt"
            yield CollectFault("time", reason)
    if stated_at is not None and not _is_current(stated_at, time):
        if 0 < stated_at - time.now <= ZONE_ERROR_MAX:
            yield CollectFault("time", f"the clock of {sensor} is ahead; using the time of receipt")
        elif problem := _check_time(stated_at, time):
            yield CollectFault("time", f"the time of {sensor} is {problem}", metrics)
            return
        else:
            at = stated_at
    yield from _read_fields(entry, sensor, fields, at, stated_at)


def _read_fields(
    entry: Collect,
    sensor: str,
    fields: dict[str, object],
    at: float | None,
    stated_at: float | None,
) -> Iterator[CollectedValue | CollectFault]:
    for metric, content in fields.items():
        value = collect_payloads.to_number(content, entry.words)
        if value is None:
            owner = f" of {sensor}" if entry.sensor or entry.each else ""
            is_word = isinstance(content, str) and _WORD.fullmatch(content)
            word = f", and `words` lacks {content}" if is_word else ""
            reason = f"the value for {metric}{owner} is not a number{word}"
            yield CollectFault("value", reason, (metric,))
        elif value in entry.ignore.get(metric, ()):
            reason = f"`ignore` leaves out the value {value:g} for {metric}"
            yield CollectFault("unselected", reason, (metric,))
        else:
            yield CollectedValue(sensor, metric, value, at, stated_at)


def _name_sensor(entry: Collect, item: _Item) -> str:
    """Return the sensor name for one item of a message, built as the entry's ``sensor`` specifies.

    By default, the name consists of the topic's name and the keys that lead to the item. If
    ``sensor`` refers to a field that the message lacks, raise LookupError with that field's path.
    """
    parts: list[object] = []
    if not entry.sensor:  # with `time`, a list is one sensor's history
        parts = [item.topic_name, *(e for e in item.keys if isinstance(e, str) or not entry.time)]
    for path in entry.sensor:
        if path == TOPIC_PART:
            parts.append(item.topic_name)
        elif path == KEYS_PART:
            parts += item.keys
        elif isinstance(part := item.find(path), str | int | float) and str(part).strip():
            parts.append(part)
        else:
            raise LookupError(path)
    return collect_payloads.to_sensor_name("/".join(map(str, parts)))


def _is_current(at: float, time: ReceiptTime) -> bool:
    if abs(at - time.wall) <= CLOCK_TOLERANCE:
        return True
    if not time.is_known and _check_time(at, time):  # the device may be the one that is wrong
        return True
    return -CLOCK_TOLERANCE <= at - time.now < READING_LEAD_MAX


def _check_time(at: float, time: ReceiptTime) -> str:
    if at >= time.now + READING_LEAD_MAX:
        return "in the future"
    if at <= time.now - READING_AGE_MAX + CLOCK_TOLERANCE:
        return f"more than {READING_AGE_MAX / DAY:g} days in the past"
    return ""
