"""The failover timeline: which device ran which replica, second by second, as SVG.

Each device is a track and each replica a bar on it. Horizontal positions are
percentages, so the timeline fills the screen's width; vertical positions are pixels.
"""

from collections.abc import Iterator, Sequence
from math import ceil

from msgspec import Struct

from edge.util.text_utils import join_truncated, pluralise
from hub.dashboard.model.devices import strip_site_prefix
from hub.dashboard.model.failures import DeviceFailure, ReplicaFailover
from hub.dashboard.parts.recoveries import format_seconds

SECONDS_AFTER_FAILURE_MIN = 10.0
LEAD_FRACTION = 0.2
"""The time shown before the failure, relative to that after it, so that replica names fit."""
LANE_HEIGHT = 24  # pixels for one replica's line
BAR_HEIGHT = 18
TRACK_PADDING = 7  # pixels above a device's first bar
LABEL_WIDTH = 20.0
"""Percentage of the timeline's width that a downtime bar needs to show its label."""
MOVED_REPLICAS_SHOWN_MAX = 4
"""The most moved replicas that one timeline shows."""


class TimelineBar(Struct, frozen=True, kw_only=True):
    """The period during which a replica ran on a device."""

    text: str
    kind: str
    y: int
    begins: float
    """The bar's left edge, as a percentage of the timeline's width. ``width`` has the same unit."""
    width: float
    since: float | None = None
    """When the replica started, in seconds after the device failure; None if it ran before."""


class DowntimeBar(Struct, frozen=True, kw_only=True):
    """A replica's downtime in the timeline, with a line to the device that took it over."""

    y: int
    text: str
    ends: float
    hop_to: int | None = None
    since: float = 0.0


class TimelineTrack(Struct, frozen=True, kw_only=True):
    """One device's row in the failover timeline; ``lanes`` is its number of replica bars."""

    name: str
    href: str
    lanes: int
    bottom: float


class TimelineStep(Struct, frozen=True, kw_only=True):
    """A numbered step of the failover, described below the timeline."""

    second: float
    place: float
    title: str
    text: str


class FailoverTimeline(Struct, frozen=True, kw_only=True):
    """All elements of the failover timeline."""

    failure: DeviceFailure
    name: str
    until: float
    """Seconds after the failure at which the timeline ends."""
    failure_x: float
    height: int
    tracks: Sequence[TimelineTrack]
    bars: Sequence[TimelineBar]
    gaps: Sequence[DowntimeBar]
    steps: Sequence[TimelineStep]


def build_timeline(failure: DeviceFailure, bound: Sequence[str]) -> FailoverTimeline | None:
    """Return the failover timeline of a device failure, or None if no timings were reported.

    ``bound`` lists the replicas that are tied to the failed device and cannot fail over.
    """
    moves = sorted(failure.moves.values(), key=lambda each: each.served_after or 1e9)
    moves = [each for each in moves if each.taken_after][:MOVED_REPLICAS_SHOWN_MAX]
    if not failure.dead_after or not (moves or bound):
        return None
    last = max([failure.dead_after, *(e.served_after or e.taken_after for e in moves)])
    until = max(SECONDS_AFTER_FAILURE_MIN, float(ceil(last * 1.2)))
    return _TimelineBuilder(failure, moves, join_truncated(bound), until).build()


class _TimelineBuilder:
    """Lays out the failover timeline's rows, one per device, from top to bottom."""

    def __init__(
        self, failure: DeviceFailure, moves: Sequence[ReplicaFailover], bound: str, until: float
    ) -> None:
        self._failure = failure
        self._name = strip_site_prefix(failure.peer, failure.site)
        self._moves = moves
        self._bound = bound
        self._until = until
        self._y = 0
        self._tracks: list[TimelineTrack] = []
        self._bars: list[TimelineBar] = []

    def build(self) -> FailoverTimeline:
        """Return the timeline: first the failed device, then the devices that took its replicas."""
        failure_x = self._position(0.0)
        lanes = [each.slot for each in self._moves]
        if self._bound:
            lanes.append(self._bound)
        failed_y: dict[str, int] = {}
        for text in lanes:
            kind = "fixed" if text == self._bound else "movable"
            failed_y[text] = self._bar(text, kind, failure_x)
        self._end_track(self._failure.peer, len(failed_y))
        moved_y: dict[str, int] = {}
        for node in dict.fromkeys(each.node for each in self._moves):
            moves = [each for each in self._moves if each.node == node]
            for move in moves:
                since = move.served_after or move.taken_after
                text = move.slot
                kind = "movable" if move.served_after else "fixed"
                moved_y[text] = self._bar(text, kind, 100.0, since)
            self._end_track(node, len(moves))
        others = self._failure.reported_by - {each.node for each in self._moves}
        if others:
            self._bar("nothing changed", "fixed", 100.0)
            self._end_track("", 1, pluralise(len(others), "other"))
        return FailoverTimeline(
            failure=self._failure,
            name=self._name,
            until=self._until,
            failure_x=failure_x,
            height=self._y,
            tracks=self._tracks,
            bars=self._bars,
            gaps=tuple(self._gaps(failed_y, moved_y)),
            steps=tuple(self._steps()),
        )

    def _bar(self, text: str, kind: str, ends: float, since: float | None = None) -> int:
        """Draw a replica's bar on the timeline's next line; return its vertical centre."""
        begins = 0.0 if since is None else self._position(since)
        on_track = sum(each.y >= self._y for each in self._bars)
        y = self._y + TRACK_PADDING + LANE_HEIGHT * on_track
        width = ends - begins
        bar = TimelineBar(text=text, kind=kind, y=y, begins=begins, width=width, since=since)
        self._bars.append(bar)
        return y + BAR_HEIGHT // 2

    def _end_track(self, node: str, lanes: int, name: str = "") -> None:
        self._y += LANE_HEIGHT * lanes + 8
        name = name or strip_site_prefix(node, self._failure.site)
        href = f"/nodes/{node}" if node else ""
        self._tracks.append(TimelineTrack(name=name, href=href, lanes=lanes, bottom=self._y - 0.5))

    def _gaps(self, failed_y: dict[str, int], moved_y: dict[str, int]) -> Iterator[DowntimeBar]:
        for move in self._moves:
            text = move.slot
            since = move.served_after
            ends = self._position(since) if since else 100.0
            has_room = ends - self._position(0.0) > LABEL_WIDTH
            yield DowntimeBar(
                y=failed_y[text],
                text=(format_seconds(since) if since else "still down") if has_room else "",
                ends=ends,
                hop_to=moved_y[text] - BAR_HEIGHT // 2 if since else None,
                since=since,
            )
        if self._bound:
            text = f"down until {self._name} is back"
            yield DowntimeBar(y=failed_y[self._bound], text=text, ends=100.0)

    def _steps(self) -> Iterator[TimelineStep]:
        failure = self._failure
        yield self._step(0.0, f"{self._name} is last seen.", "Its replicas stop answering.")
        agree = "neighbours agree: it is dead"
        agree = "neighbour declares it dead" if len(failure.reported_by) == 1 else agree
        reason = f"{failure.reason[:1].upper()}{failure.reason[1:]}." if failure.reason else ""
        yield self._step(failure.dead_after, f"{len(failure.reported_by)} {agree}.", reason)
        for move in self._moves:
            text = move.slot
            where = strip_site_prefix(move.node, failure.site)
            if move.served_after:
                taken = format_seconds(move.taken_after)
                detail = f"Taken over after {taken}, in term {move.term}."
                yield self._step(move.served_after, f"{text} answers on {where}.", detail)

    def _step(self, second: float, title: str, text: str) -> TimelineStep:
        return TimelineStep(second=second, place=self._position(second), title=title, text=text)

    def _position(self, second: float) -> float:
        """Return the horizontal position of a time, in percent."""
        lead = self._until * LEAD_FRACTION
        span = self._until + lead
        return round(100.0 * (second + lead) / span, 2)
