"""Finds the series that have been silent for a rule's ``missing_for``, or have never existed."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from msgspec import Struct

from edge.api.nodes import ReplicaRow
from edge.health.rows import SilentSensor
from edge.model import Workload
from edge.telemetry.excursions import matches_sensor, matching_rules
from edge.telemetry.series import SeriesKey
from hub.readings.excursion_watch import DELIVERY_TIME, DeviceUpload
from hub.readings.records import StoredSeries


class SilenceInput(Struct, frozen=True, kw_only=True):
    """What the hub expects, and what it has received."""

    replicas: Mapping[str, ReplicaRow]
    """The sources that should record now."""
    empty_sites: Collection[str] = ()
    """The sites that have no replicas, because their only device is being replaced."""
    resting_nodes: Collection[str] = ()
    """The devices that shut down in order for their site's closing. Silence counts from its end."""
    workloads: Mapping[str, Workload]
    series: Iterable[StoredSeries]
    uploads: Mapping[str, DeviceUpload]
    receiving_since: float
    now: float

    def is_overdue(self, node: str, due_at: float, send_every: float) -> bool:
        """Return whether a reading from before ``due_at`` would have reached the hub by now."""
        upload = self.uploads.get(node, DeviceUpload())
        return self.now >= upload.delivered_by(due_at, send_every, self.receiving_since)


class SilenceDetector:
    """Remembers since when readings have been expected. A restart of the hub resets that."""

    def __init__(self) -> None:
        self._started_at: dict[str, float] | None = None
        self._unmatched_since: dict[SeriesKey, float] = {}

    def find_silent_sensors(self, inputs: SilenceInput) -> list[SilentSensor]:
        now = inputs.now
        before = self._started_at
        self._started_at = {
            e: 0.0 if before is None else before.get(e, now) for e in inputs.replicas
        }
        resting = (e for e, row in inputs.replicas.items() if row.node in inputs.resting_nodes)
        self._started_at |= dict.fromkeys(resting, now)
        by_source = defaultdict(list)
        for series in inputs.series:
            by_source[series.key.source].append(series)
        silent = []
        unmatched_since = {}
        for source in sorted(inputs.replicas.keys() & inputs.workloads.keys()):
            row = inputs.replicas[source]
            workload = inputs.workloads[source]
            own = by_source[source]
            announced = inputs.uploads.get(row.node, DeviceUpload()).send_every
            intervals = {each.key: each.send_every for each in own}
            longest = max(intervals.values(), default=0)
            for key, last_at, missing_for, rule in _expected_series(source, workload, own):
                send_every = max(announced, intervals.get(key, longest))
                since = max(last_at, self._started_at[source])
                if not last_at:
                    since = unmatched_since[key] = max(since, self._unmatched_since.get(key, now))
                if now >= last_at + missing_for + send_every + DELIVERY_TIME:
                    is_overdue = inputs.is_overdue(row.node, since + missing_for, send_every)
                    silent.append(SilentSensor(key, row.site, last_at, is_overdue, rule))
        self._unmatched_since = unmatched_since
        for source in sorted(inputs.workloads.keys() - inputs.replicas.keys()):
            silent += _silent_at_empty_site(source, by_source[source], inputs)
        return silent


def _silent_at_empty_site(
    source: str, own: Sequence[StoredSeries], inputs: SilenceInput
) -> Iterator[SilentSensor]:
    site = next((each.site for each in own if each.site in inputs.empty_sites), "")
    expected = _expected_series(source, inputs.workloads[source], own) if site else ()
    for key, last_at, missing_for, rule in expected:
        if inputs.now >= last_at + missing_for + DELIVERY_TIME:
            yield SilentSensor(key, site, last_at, is_overdue=True, rule=rule)


def _expected_series(
    source: str, workload: Workload, own: Sequence[StoredSeries]
) -> Iterator[tuple[SeriesKey, float, float, str]]:
    """Yield the series that a workload's ``missing_for`` rules expect readings from.

    Each item is (series key, time of the last reading, ``missing_for`` in seconds, rule name), for
    the matching rule with the shortest period. ``own`` has the stored series of the replica
    ``source``. A rule's sensor pattern that matches none of them is yielded too, with the time 0.
    """
    for series in own:
        rules = matching_rules(workload, series.key)
        if periods := [(rule.missing_for, name) for name, rule in rules if rule.missing_for]:
            yield series.key, series.last_seen_at, *min(periods)
    seen = {each.key for each in own}
    expecting = ((name, rule) for name, rule in workload.alerts.items() if rule.missing_for)
    for name, rule in sorted(expecting, key=lambda each: each[1].missing_for):
        sensors = [each.key.sensor for each in own if each.key.name == rule.metric]
        for pattern in rule.sensors or ("*",):
            key = SeriesKey(source, pattern, rule.metric)
            if key not in seen and not any(matches_sensor(pattern, each) for each in sensors):
                seen.add(key)
                yield key, 0.0, rule.missing_for, name
