"""Checks that a script still produces the situation that it was stored for.

An expected event is the beginning of a line of the timeline, in whole words and without the time
and the term: "n1 kill", or "n2 started shop/db.1 revision 2". The device may be left out.
"""

from collections.abc import Iterator, Sequence

from edge.tools.sim.event_loop import TraceEntry
from tests.sim.combined.failures import Rule

LAST_POWER_CUT = "last power cut"
"""Later events count only for a script that expects this one, since they repeat earlier starts."""


def find_missed_event(expected: Sequence[str], timeline: Sequence[TraceEntry]) -> Iterator[str]:
    """Yield the first expected event that does not follow its predecessor, and what did occur."""
    if LAST_POWER_CUT not in expected:
        ends = (index for index, each in enumerate(timeline) if each.kind == LAST_POWER_CUT)
        timeline = timeline[: next(ends, None)]
    remaining = iter(timeline)
    after = ""
    for event in expected:
        match = next((each for each in remaining if _matches(event, each)), None)
        if match is None:
            similar = _format_similar(event, timeline)
            yield f"{Rule.MISSED_EVENT}: no `{event}`{after}; saw {similar or 'nothing similar'}"
            return
        after = f" after `{event}` at {match.at:.1f} s"


def _matches(event: str, entry: TraceEntry) -> bool:
    expected = _words(event)
    actual = _words(f"{entry.kind} {entry.slot} {entry.text}")
    return expected in (actual[: len(expected)], [entry.node, *actual][: len(expected)])


def _words(text: str) -> list[str]:
    return [each.rstrip(":,") for each in text.split()]


def _format_similar(event: str, timeline: Sequence[TraceEntry]) -> str:
    """List the entries of an event's kind, which are about its replica if there are such ones."""
    words = _words(event)
    same_kind = [each for each in timeline if each.kind.split()[0] in words[:2]]
    same_replica = [each for each in same_kind if each.slot in words]
    return "; ".join(map(_format_entry, same_replica or same_kind))


def _format_entry(entry: TraceEntry) -> str:
    parts = (entry.node, entry.kind, entry.slot, entry.text)
    return f"`{' '.join(filter(None, parts))}` at {entry.at:.1f} s"
