"""Mesh connectivity at a small site, as an SVG diagram and as a table."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import combinations
from math import cos, hypot, pi, sin

from msgspec import Struct

from edge.api.nodes import DOWN_STATES
from edge.model import Neighbour
from edge.names import NodeName, deployment_of
from edge.util.text_utils import join_truncated, pluralise
from hub.dashboard.model.devices import DeviceSummary
from hub.dashboard.model.failures import DeviceFailure
from hub.fleet.devices import DeviceStatus

DIAGRAM_DEVICES_MAX = 12
"""The most devices that a diagram can show legibly."""
CENTRE = (210.0, 168.0)
RADIUS = 112.0
LABEL_OFFSET_BESIDE = 15.0  # pixels between a device's dot and its label
LABEL_OFFSET_ABOVE = 20.0
LABEL_OFFSET_BELOW = 27.0
ARROW_BEND = 26.0  # a failover arrow's curvature, in pixels
ARROW_MARGIN = 14.0  # pixels from the device dots
ARROW_HEAD = (9.0, 4.0)  # pixels
ARROW_LABEL_MAX = 11
"""The characters that fit between an arrow and the edge of the diagram."""
REACHABLE_LINK_STATES = frozenset({"yes", "through others"})

MeshLinks = Mapping[tuple[str, str], str]
"""(Device, peer) → whether the device reaches the peer: ``yes``, ``no``, ``through others``.

Pairs that were not reported are absent.
"""


class DeviceDot(Struct, frozen=True, kw_only=True):
    """A device's position and label in the diagram."""

    name: str
    x: float
    y: float
    is_reachable: bool
    text_x: float
    text_y: float
    anchor: str


class FailoverArrow(Struct, frozen=True, kw_only=True):
    """An arrow from a failed device to the neighbour that took over its replicas."""

    text: str
    line: str
    tip: str
    x: float
    y: float
    anchor: str


class ReachabilityRow(Struct, frozen=True, kw_only=True):
    """One device's row in the reachability table."""

    name: str
    cells: Sequence[str]
    """Whether this device reaches each peer: ``yes``, ``no``, ``through others`` or ``?``.

    The cell for the device itself is "".
    """


class MeshDiagram(Struct, frozen=True, kw_only=True):
    """The mesh diagram, with its text description and its table."""

    description: str
    dots: Sequence[DeviceDot]
    lines: Sequence[tuple[DeviceDot, DeviceDot, bool]]
    """Pairs of connected devices, and whether the link is only indirect."""
    arrows: Sequence[FailoverArrow]
    rows: Sequence[ReachabilityRow]


def build_mesh_diagram(
    devices: Sequence[DeviceSummary],
    statuses: Mapping[NodeName, DeviceStatus],
    failure: DeviceFailure | None = None,
) -> MeshDiagram | None:
    """Return a site's connectivity diagram, or None if it has too few or too many devices.

    If a device is still down, pass its ``failure`` to draw where its replicas moved.
    """
    if not 1 < len(devices) <= DIAGRAM_DEVICES_MAX:
        return None
    links = _reported_links(devices, statuses)
    if not links:
        return None
    unreachable = [each for each in devices if not _is_reachable(each.name, links)]
    first = devices.index(unreachable[0]) if unreachable else 0
    around = [*devices[first:], *devices[:first]]
    dots = {each.name: _dot(each, i, len(around), links) for i, each in enumerate(around)}
    return MeshDiagram(
        description=_describe(len(devices), [each.short_name for each in unreachable]),
        dots=tuple(dots.values()),
        lines=tuple(
            (dots[a.name], dots[b.name], "through others" in both)
            for a, b in combinations(around, 2)
            for both in [{links.get((a.name, b.name)), links.get((b.name, a.name))}]
            if both & REACHABLE_LINK_STATES and "no" not in both
        ),
        arrows=tuple(_arrows(failure, dots)) if failure else (),
        rows=tuple(_row(each, devices, links) for each in devices),
    )


def _reported_links(
    devices: Sequence[DeviceSummary], statuses: Mapping[NodeName, DeviceStatus]
) -> MeshLinks:
    """Return which peers each online device can reach; offline devices' data is stale."""
    names = {each.name for each in devices}
    return {
        (each.name, peer.name): _link_state(peer)
        for each in devices
        if each.state not in {*DOWN_STATES, "relayed", "cut from hub", "pending"}
        if (report := statuses[NodeName(each.name)].report)
        for peer in report.neighbours
        if peer.name in names and peer.state != "unknown"
    }


def _link_state(peer: Neighbour) -> str:
    if peer.state != "alive":
        return "no"
    return "through others" if peer.path else "yes"


def _is_reachable(name: str, links: MeshLinks) -> bool:
    states = {state for (_, peer), state in links.items() if peer == name}
    return bool(states & REACHABLE_LINK_STATES) or not states


def _dot(device: DeviceSummary, index: int, count: int, links: MeshLinks) -> DeviceDot:
    angle = 2 * pi * index / count
    right = sin(angle)
    up = cos(angle)
    x = CENTRE[0] + RADIUS * right
    y = CENTRE[1] - RADIUS * up
    is_upright = abs(right) < 0.1  # noqa: PLR2004 - straight above or below the middle
    if is_upright:
        text = (x, y - LABEL_OFFSET_ABOVE if up > 0 else y + LABEL_OFFSET_BELOW)
        anchor = "middle"
    else:
        side = 1 if right > 0 else -1
        text = (x + LABEL_OFFSET_BESIDE * side, y + 5)
        anchor = "start" if side > 0 else "end"
    return DeviceDot(
        name=device.short_name,
        x=round(x),
        y=round(y),
        is_reachable=_is_reachable(device.name, links),
        text_x=round(text[0]),
        text_y=round(text[1]),
        anchor=anchor,
    )


def _arrows(failure: DeviceFailure, dots: Mapping[str, DeviceDot]) -> Iterator[FailoverArrow]:
    """Yield an arrow from the failed device to each device that took over one of its replicas."""
    taken: dict[str, list[str]] = {}
    for move in failure.moves.values():
        taken.setdefault(move.node, []).append(move.slot)
    for node, replicas in sorted(taken.items()):
        if failure.peer in dots and node in dots:
            labels = (
                join_truncated(replicas),
                join_truncated(dict.fromkeys(map(deployment_of, replicas))),
            )
            fitting = (each for each in labels if len(each) <= ARROW_LABEL_MAX)
            label = next(fitting, pluralise(len(replicas), "replica"))
            yield _arrow(dots[failure.peer], dots[node], label)


def _arrow(source: DeviceDot, target: DeviceDot, text: str) -> FailoverArrow:
    x = (source.x + target.x) / 2
    y = (source.y + target.y) / 2
    right, down = _unit_vector(x - CENTRE[0], y - CENTRE[1])
    x += ARROW_BEND * right
    y += ARROW_BEND * down
    begin = _unit_vector(x - source.x, y - source.y)
    end = _unit_vector(x - target.x, y - target.y)
    from_x = source.x + ARROW_MARGIN * begin[0]
    from_y = source.y + ARROW_MARGIN * begin[1]
    to_x = target.x + ARROW_MARGIN * end[0]
    to_y = target.y + ARROW_MARGIN * end[1]
    long, wide = ARROW_HEAD
    back = (to_x + long * end[0], to_y + long * end[1])
    sides = [f"{back[0] + w * end[1]:.0f} {back[1] - w * end[0]:.0f}" for w in (wide, -wide)]
    return FailoverArrow(
        text=text,
        line=f"M{from_x:.0f} {from_y:.0f}Q{x:.0f} {y:.0f} {to_x:.0f} {to_y:.0f}",
        tip=f"M{to_x:.0f} {to_y:.0f}L{sides[0]}L{sides[1]}z",
        x=round(x),
        y=round(y),
        anchor="start" if right >= 0 else "end",
    )


def _unit_vector(x: float, y: float) -> tuple[float, float]:
    length = hypot(x, y)
    return (x / length, y / length) if length else (0.0, -1.0)


def _row(
    device: DeviceSummary, devices: Sequence[DeviceSummary], links: MeshLinks
) -> ReachabilityRow:
    cells = ("" if each is device else links.get((device.name, each.name), "?") for each in devices)
    return ReachabilityRow(name=device.short_name, cells=tuple(cells))


def _describe(count: int, unreachable: Sequence[str]) -> str:
    if not unreachable:
        return f"{count} devices can reach each other."
    reachable = count - len(unreachable)
    others = f"{reachable} devices can reach each other. " if reachable > 1 else ""
    return f"{others}No device can reach {join_truncated(unreachable)}."
