"""Decides whether the points of a batch are stored, dropped, or left on the device.

An acknowledgement makes the device delete the batch. So a batch is held (not acknowledged)
whenever the hub may be the one that is wrong.
"""

from collections import Counter

from msgspec import Struct, field

from edge import names
from edge.telemetry import crossings, sources
from edge.telemetry.keys import CUSTOM_METRIC_PATTERN
from edge.telemetry.metric_units import is_counter
from edge.telemetry.series import (
    READING_AGE_MAX,
    READING_LEAD_MAX,
    BatchSeries,
    SeriesBatch,
    SeriesPoint,
    is_sensor_name,
)
from edge.trust import Ledger
from edge.util.units import DAY
from hub.readings.increases import Reading
from hub.readings.problems import DropReason, HoldReason
from hub.readings.records import ReceivedPoints
from hub.store import recovery
from hub.store.state import HubState


class RecentSites(Struct):
    """Where devices and numbered replicas have been, for as long as a backlog may be that old."""

    days: dict[str, dict[str, int]] = field(default_factory=dict)
    """Device name or replica ID → site → the last day there, counted from the epoch."""

    def record(self, state: HubState, subject: str, now: float) -> set[str]:
        """Record the current site of a device or replica, and return all its recent sites."""
        owner = state.slot_owners.get(names.Slot(subject))
        if device := state.ledger.names.get(owner.node if owner else subject):
            self.days.setdefault(subject, {})[state.ledger.site_of(device)] = int(now // DAY)
        return set(self.days.get(subject, ()))

    def refresh(self, state: HubState, now: float) -> None:
        """Follow the replicas that have sent nothing yet too, and forget old sites."""
        subjects = set(self.days)
        for name, deployment in state.ledger.deployments.items():
            recording = (each for each in deployment.workloads if each.telemetry or each.collect)
            subjects.update(names.numbered_slot(name, each.name, 1) for each in recording)
        oldest = (now - READING_AGE_MAX) // DAY
        for subject in sorted(subjects):
            self.record(state, subject, now)
            days = self.days.pop(subject, {})
            if recent := {site: day for site, day in days.items() if day >= oldest}:
                self.days[subject] = recent


class BatchVerdict(Struct, kw_only=True):
    """What to do with a batch. The accepted points of a held batch are stored all the same."""

    accepted: list[ReceivedPoints] = field(default_factory=list)
    dropped: Counter[DropReason] = field(default_factory=Counter)
    hold: HoldReason | None = None


class BatchValidator(Struct, frozen=True, kw_only=True):
    """Checks batches against the hub's state at one moment."""

    state: HubState
    sites: RecentSites
    now: float
    oldest: float
    """The time of the oldest acceptable point."""
    is_unsettled: bool
    """Whether the hub's clock went back, or the hub has only just started."""

    def check(self, node: str, batch: SeriesBatch) -> BatchVerdict:
        ledger = self.state.ledger
        device = ledger.names.get(node, "")
        if not ledger.may_run(device):
            return BatchVerdict(hold="unapproved")
        if self.state.recovery.is_recovering:  # a lost revision may have the alert rules
            return BatchVerdict(hold="hub-behind")
        verdict = BatchVerdict()
        node_sites = self.sites.record(self.state, node, self.now)
        has_never_moved = _has_never_moved(ledger, device, node_sites)
        origin = max(0, min(batch.at, self.now + READING_AGE_MAX))  # it must fit into a float
        for series in batch.series:
            if not (0 < batch.for_s <= READING_AGE_MAX and _has_valid_names(series)):
                verdict.dropped["malformed"] += len(series.points)
            elif not sources.may_report(series.of, node, node_sites, self._owner_sites(series.of)):
                verdict.dropped["wrong-source"] += len(series.points)
            elif points := self._check_points(batch, series, verdict):
                site = names.site_and_number(series.of)[0] or ledger.site_of(device)
                received = ReceivedPoints(
                    key=series.key,
                    node=node,
                    site=site,
                    send_every=batch.interval,
                    series_max=batch.allowed_series,
                    points=points,
                    retained=frozenset(batch.at + offset for offset in series.retained),
                    crossings=crossings.shift(series.crossings, origin),
                    readings=_timed_readings(batch, series) if is_counter(series.name) else {},
                    has_never_moved=has_never_moved and "@" in series.of,
                )
                verdict.accepted.append(received)
        if verdict.dropped.keys() - {"malformed"} and self._may_be_behind(device):
            verdict.hold = "hub-behind"
        return verdict

    def _owner_sites(self, source: str) -> set[str]:
        is_numbered = names.parts_of(source)[1] == "."
        return self.sites.record(self.state, source, self.now) if is_numbered else set()

    def _check_points(
        self, batch: SeriesBatch, series: BatchSeries, verdict: BatchVerdict
    ) -> list[SeriesPoint]:
        points = []
        for offset, low, last, high in series.points:
            at = batch.at + offset
            if not low <= last <= high:
                verdict.dropped["malformed"] += 1
            elif at < self.oldest:
                verdict.dropped["too-old"] += 1
            elif at > self.now + READING_AGE_MAX:  # the device could not keep it until then
                verdict.dropped["future"] += 1
            elif at > self.now + READING_LEAD_MAX:
                verdict.hold = "future"
            else:
                points.append(SeriesPoint(at, batch.for_s, low, last, high, batch.approximate))
        return points

    def _may_be_behind(self, device: str) -> bool:
        latest = self.state.reports.get(device)
        if self.is_unsettled or latest is None:
            return True
        return bool(recovery.lost_document_names(self.state.cache, latest.report))


def _has_never_moved(ledger: Ledger, device: str, recent_sites: set[str]) -> bool:
    """Return whether a device's name has only ever been used at the device's present site.

    If so, that site may see all earlier readings under the name. ``recent_sites`` has the sites at
    which the hub has seen the name lately. The result is False for a device that replaced another,
    which may have been at another site.
    """
    token = ledger.vouchers.get(ledger.members[device].member.voucher)
    return token is not None and not token.replaces and recent_sites == {token.site}


def _timed_readings(batch: SeriesBatch, series: BatchSeries) -> dict[int, list[Reading]]:
    """Return a counter's readings by the start of their point, without times outside its window."""
    readings = {}
    for (offset, low, last, _), times in zip(series.points, series.times, strict=False):
        start = batch.at + offset
        if 0 <= times.last < batch.for_s:
            readings[start] = [Reading(start + times.last, last)]
            if times.first is not None and 0 <= times.first < times.last:
                value = low if times.first_value is None else times.first_value
                readings[start].insert(0, Reading(start + times.first, value))
    return readings


def _has_valid_names(series: BatchSeries) -> bool:
    is_metric = CUSTOM_METRIC_PATTERN.fullmatch(series.name) is not None
    return is_metric and is_sensor_name(series.sensor) and sources.is_source(series.of)
