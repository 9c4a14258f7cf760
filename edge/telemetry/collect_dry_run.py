"""Explains which readings the workloads' ``collect`` entries extract from one MQTT message."""

from collections import Counter
from collections.abc import Iterable, Iterator

from msgspec import Struct

from edge.model import Workload, mqtt_trigger
from edge.model.metrics import Collect
from edge.telemetry import collect_payloads, collect_rules
from edge.telemetry.collect_rules import CollectedValue, CollectFault, ReceiptTime
from edge.telemetry.excursions import matching_limits
from edge.telemetry.series import SeriesKey, normalise_sensor_name
from edge.util.units import KIB

PACKET_HEADER_BYTES = 5
"""The topic's length, the packet ID and the empty list of properties."""


class SampleReading(Struct, frozen=True, kw_only=True):
    """A reading that a device would record."""

    workload: str
    sensor: str
    metric: str
    value: float
    at: float | None
    """None for the time of receipt."""
    limits: tuple[str, ...]
    """The limits of alert rules that the value crosses."""


class EntryNote(Struct, frozen=True, kw_only=True):
    """The reason why a ``collect`` entry skips a message or a part of it."""

    workload: str
    entry: int
    reason: str
    count: int = 1


class DryRunResult(Struct, frozen=True):
    """The output of ``edgectl metrics dry-run``."""

    readings: list[SampleReading]
    notes: list[EntryNote]


def run_rules(
    workloads: Iterable[Workload], topic: str, payload: bytes, now: float
) -> DryRunResult:
    """Apply the workloads' ``collect`` entries to one message; return the readings and notes.

    The entries for other topics get a note only if nothing matches.
    """
    result = DryRunResult([], [])
    other_filters = []
    for workload in workloads:
        values: list[CollectedValue] = []
        for index, entry in enumerate(workload.collect):
            topic_filter = mqtt_trigger.parse_trigger_url(entry.topic).topic
            if not collect_payloads.matches_topic(topic_filter, topic):
                reason = f"the topic does not match {topic_filter}"
                other_filters.append(EntryNote(workload=workload.name, entry=index, reason=reason))
                continue
            outcomes = list(_apply_entry(workload, entry, topic, payload, now))
            values += (each for each in outcomes if isinstance(each, CollectedValue))
            reasons = Counter(each for each in outcomes if isinstance(each, str))
            result.notes.extend(
                EntryNote(workload=workload.name, entry=index, reason=reason, count=count)
                for reason, count in reasons.items()
            )
        ordered = collect_rules.in_time_order(values, now)
        result.readings.extend(_to_reading(workload, each) for each in ordered)
    return result if result.readings or result.notes else DryRunResult([], other_filters)


def _apply_entry(
    workload: Workload, entry: Collect, topic: str, payload: bytes, now: float
) -> Iterator[CollectedValue | str]:
    """Yield the readings of one ``collect`` entry, and a reason for each part that gives none."""
    limit = collect_rules.packet_max(e for e in workload.collect if e.topic == entry.topic)
    if not payload or len(payload) + len(topic.encode()) + PACKET_HEADER_BYTES > limit:
        yield f"the message is {f'larger than {limit // KIB} KiB' if payload else 'empty'}"
        return
    try:
        document = collect_payloads.decode_payload(payload)
    except ValueError:
        yield collect_rules.INVALID_JSON
        return
    topic_filter = mqtt_trigger.parse_trigger_url(entry.topic).topic
    name = collect_payloads.name_from_topic(topic_filter, topic)
    items = collect_rules.apply_entry(entry, name, document, ReceiptTime(now, now))
    results = [result for item in items for result in item]
    yield from (each.reason if isinstance(each, CollectFault) else each for each in results)
    values = [each for each in results if isinstance(each, CollectedValue)]
    yield from collect_rules.describe_stale_sensors(values, now, workload.stale_after)
    present = {each.metric for each in values}
    present.update(name for e in results if isinstance(e, CollectFault) for name in e.metrics)
    owner = f"no item of {entry.each} has the" if entry.each else "the message has no"
    for metric, path in entry.values.items():
        if metric not in present:
            yield f"{owner} field {path} for {metric}"


def _to_reading(workload: Workload, value: CollectedValue) -> SampleReading:
    limits = matching_limits(workload, SeriesKey("", value.sensor, value.metric))
    return SampleReading(
        workload=workload.name,
        sensor=normalise_sensor_name(value.sensor),
        metric=value.metric,
        value=value.value,
        at=value.at,
        limits=tuple(f"{e.name} {e.value:g}" for e in limits if e.is_crossed_by(value.value)),
    )
