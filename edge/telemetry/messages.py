"""How figures travel: flat JSON with the unit in each key, for any MQTT client.

What is new goes to ``telemetry/system`` and ``telemetry/workload/DEPLOYMENT/WORKLOAD``.
What a device measured while the hub was away comes later, at ``telemetry/past``, so
that no dashboard takes it for the present: there ``at`` and ``for_s`` say of when it
is, and ``of`` names the workload.

`read` believes nothing: it is given what any device of the fleet sent.
"""

import math
from collections.abc import Iterator, Mapping
from typing import TypeGuard

import msgspec
from msgspec import Struct

from edge import topics
from edge.names import DeploymentName, FleetName, NodeName, WorkloadName, is_name
from edge.telemetry import keys
from edge.telemetry.keys import HIGHEST, LOWEST
from edge.telemetry.stretches import Span, Stretch

SYSTEM, PAST, WORKLOAD = "telemetry/system", "telemetry/past", "telemetry/workload"
AT, LASTS, OF = "at", "for_s", "of"
PAYLOAD_MAX = 16 * 1024
"""Bytes of one message: `SERIES_MAX` series with their extremes are less."""
SERIES_MAX = 64
LARGEST = 2.0**53
"""Beyond it, programs that read JSON numbers as doubles get another one."""
PLACES = 3
"""Decimals that are told; a sensor of a small device has fewer."""


class Told(Struct, frozen=True, kw_only=True):
    """What a device said; ``workload`` is ``deployment/workload``, "" for itself."""

    workload: str
    stretch: Stretch
    is_past: bool


def topic(fleet: FleetName, node: NodeName, leaf: str) -> str:
    """Return where a device publishes what belongs to one of these leaves."""
    if leaf == SYSTEM:
        return topics.telemetry_system(fleet, node)
    if leaf == PAST:
        return topics.telemetry_past(fleet, node)
    deployment, _, workload = leaf.removeprefix(f"{WORKLOAD}/").partition("/")
    names = DeploymentName(deployment), WorkloadName(workload)
    return topics.telemetry_workload(fleet, node, *names)


def write(stretch: Stretch) -> bytes:
    """Return the message of what was just measured."""
    return msgspec.json.encode(dict(_fields(stretch)))


def write_past(workload: str, stretch: Stretch) -> bytes:
    """Return the message of what was measured earlier."""
    when = {AT: round(stretch.at), LASTS: round(stretch.lasts)}
    of = {OF: workload} if workload else {}
    return msgspec.json.encode({**when, **of, **dict(_fields(stretch))})


def read(leaf: str, payload: bytes, now: float) -> Told | None:
    """Return what a message says, None where it says nothing that we know.

    ``leaf`` is the topic behind the device's name; ``now`` when it came. Series that
    no device of ours tells are passed over, and so is whatever is no number.
    """
    if len(payload) > PAYLOAD_MAX:
        return None
    try:
        said = msgspec.json.decode(payload, type=dict[str, object])
    except (msgspec.MsgspecError, UnicodeError, RecursionError):
        return None
    workload, is_past = _workload(leaf, said), leaf == PAST
    if workload is None:
        return None
    numbers = {
        key: float(value)
        for key, value in said.items()
        if is_number(value, at_most=LARGEST)
    }
    at = numbers.get(AT, now) if is_past else now
    lasts = numbers.get(LASTS, 0.0) if is_past else 0.0
    stretch = Stretch(at=at, lasts=lasts, series=dict(_series(numbers)))
    return Told(workload=workload, stretch=stretch, is_past=is_past)


def is_number(value: object, *, at_most: float) -> TypeGuard[float]:
    """Return whether a value is a finite number of that size at most."""
    return (
        isinstance(value, int | float)
        and not isinstance(value, bool)
        and abs(value) <= at_most
        and math.isfinite(value)
    )


def _workload(leaf: str, said: Mapping[str, object]) -> str | None:
    """Return whose figures they are, "" for the device's own, None for nobody's."""
    if leaf == SYSTEM or (leaf == PAST and OF not in said):
        return ""
    of = str(said[OF]) if leaf == PAST else leaf.removeprefix(f"{WORKLOAD}/")
    deployment, _, workload = of.partition("/")
    is_known = of != leaf and is_name(deployment) and is_name(workload)
    return of if is_known else None


def _fields(stretch: Stretch) -> Iterator[tuple[str, float]]:
    for key, span in stretch.series.items():
        last = _short(span.last)
        yield key, last
        if keys.degrade(key) != "extremes":
            continue
        for end, value in ((LOWEST, span.low), (HIGHEST, span.high)):
            if _short(value) != last:
                yield key + end, _short(value)


def _short(value: float) -> float:
    """Return a number in few letters: whole ones without a point."""
    rounded = round(value, PLACES)
    return int(rounded) if rounded == int(rounded) else rounded


def _series(numbers: Mapping[str, float]) -> Iterator[tuple[str, Span]]:
    known = [key for key in numbers if keys.is_key(key) and not _is_extreme(key)]
    for key in known[:SERIES_MAX]:
        last = numbers[key]
        low = min(last, numbers.get(key + LOWEST, last))
        high = max(last, numbers.get(key + HIGHEST, last))
        yield key, Span(low, last, high)


def _is_extreme(key: str) -> bool:
    return key.endswith((LOWEST, HIGHEST))
