"""Turns the failures of storing points, and dropped or deferred points, into problems."""

from collections.abc import Iterator, Mapping
from typing import Literal, NamedTuple

from msgspec import Struct

from edge.api.nodes import NodeRow
from edge.health.problems import Kind, Problem, Subject, device_subject
from edge.util.text_utils import pluralise
from edge.util.units import HOUR, MINUTE

DropReason = Literal[
    "malformed", "wrong-source", "too-old", "future", "too-many-series", "size-limit"
]
HoldReason = Literal["unreadable", "unapproved", "future", "hub-behind", "rate-limit"]

LOSS_SHOWN_FOR = HOUR
HOLD_SHOWN_FOR = 5 * MINUTE
"""Longer than a device waits before it sends a batch again."""
DATABASE = Subject("metrics.db")
CLOCK_ADVICE = "check the clocks of the device and the hub"
CAUSES = {
    "size-limit": ("its database is full", "raise metrics_max_size, or lower metrics_retention"),
    "too-many-series": ("the device has too many series", "edgectl metrics forget --help"),
    "wrong-source": ("they name another site or device", "edgectl describe node {node}"),
    "malformed": ("they are malformed", "edgectl describe node {node}"),
    "unreadable": ("it cannot decode them", "upgrade the hub"),
    "too-old": ("they are too old", CLOCK_ADVICE),
    "future": ("their time is in the future", CLOCK_ADVICE),
    "rate-limit": ("the device exceeds its rate limit", "wait, or raise metrics_max_size"),
}
"""Reason → explanation and advice. An unapproved device and a recovering hub are other problems."""


class IntakeIncident(NamedTuple):
    """The last time that the hub dropped or deferred points."""

    node: str
    """Empty for the size limit."""
    reason: DropReason | HoldReason
    at: float
    points: int = 0


class IntakeIncidents(Struct):
    """The points that the hub has discarded, and those that it has left on their devices."""

    dropped: dict[tuple[str, DropReason], IntakeIncident] = {}
    held: dict[str, IntakeIncident] = {}

    def hold(self, node: str, reason: HoldReason, now: float) -> None:
        self.held[node] = IntakeIncident(node, reason, now)

    def drop(self, node: str, reason: DropReason, points: int, now: float) -> None:
        if not points:
            return
        before = self.dropped.get((node, reason))
        if before and now - before.at < LOSS_SHOWN_FOR:
            points += before.points
        self.dropped[node, reason] = IntakeIncident(node, reason, now, points)

    def problems(self, devices: Mapping[str, NodeRow], now: float) -> Iterator[Problem]:
        for node, reason, at, points in (*self.dropped.values(), *self.held.values()):
            device = devices.get(node)
            is_recent = abs(now - at) < (LOSS_SHOWN_FOR if points else HOLD_SHOWN_FOR)
            if not is_recent or reason not in CAUSES or (node and not (device and device.approved)):
                continue
            cause, advice = CAUSES[reason]
            action = f"dropped {pluralise(points, 'point')}" if points else "defers points"
            yield Problem(
                Kind.METRICS_DROPPED if points else Kind.METRICS_DELAYED,
                device_subject(device) if device else DATABASE,
                "warning",
                f"the hub {action}{f' of {node}' if node else ''}: {cause}",
                advice.format(node=node),
            )


def database_problems(failure: str, corrupt_at: float, now: float) -> Iterator[Problem]:
    if failure:
        summary = f"the hub cannot store readings or check their limits: {failure}"
        advice = "check the hub's disk and clock; the devices keep their readings meanwhile"
        yield Problem(Kind.METRICS_DELAYED, DATABASE, "warning", summary, advice)
    if corrupt_at and abs(now - corrupt_at) < LOSS_SHOWN_FOR:
        summary = "the hub's history of readings was corrupt, and was moved to metrics.db.corrupt"
        yield Problem(Kind.METRICS_DROPPED, DATABASE, "warning", summary, "check the hub's disk")
