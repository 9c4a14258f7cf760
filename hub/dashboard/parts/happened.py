"""What the hub's events mean to people: a sign for each kind."""

import re
from collections.abc import Iterable, Mapping, Sequence

from msgspec import Struct

from edge.api.hub import Event
from hub.dashboard.seen.signs import Sign

TOGETHER_FOR = 60.0
"""Seconds within which several devices tell of the same."""
WORD = re.compile(r"[a-z0-9-]+")
SIGNS: Mapping[str, Sign] = {
    "accepted": "busy",
    "alarm": "look",
    "bad": "look",
    "cut": "look",
    "damaged": "look",
    "dead": "down",
    "disconnected": "alone",
    "failed": "look",
    "leaving": "rest",
    "lost": "silent",
    "moved": "look",
    "refused": "look",
    "revoked": "rest",
    "rollout": "busy",
    "silent": "silent",
    "suspect": "silent",
    "takeover": "look",
    "trial": "busy",
    "unplaced": "down",
    "unplanned": "look",
    "weak": "look",
}
"""What is not here went as it should."""


def sign(event: Event) -> Sign:
    """Return the sign of an event."""
    if event.kind == "run" and event.outcome != "done":
        return "look"
    return SIGNS.get(event.kind, "ok")


class Told(Struct, frozen=True, kw_only=True):
    """What happened to a device, in one line however many say so."""

    at: float
    sign: Sign
    text: str


def at_node(events: Iterable[Event], node: str, at_most: int) -> tuple[Told, ...]:
    """Return what happened to a device last, the newest first."""
    found: dict[tuple[str, str, int], list[Event]] = {}
    for each in events:
        is_named = node in {each.node, each.peer} or node in WORD.findall(each.subject)
        if is_named:
            key = (each.kind, each.slot or each.peer, int(each.at // TOGETHER_FOR))
            found.setdefault(key, []).append(each)
    newest = sorted(found.values(), key=lambda same: same[0].at)[-at_most:]
    return tuple(
        Told(at=same[0].at, sign=sign(same[0]), text=_said(same, node))
        for same in reversed(newest)
    )


def _said(same: Sequence[Event], node: str) -> str:
    """Return a sentence for events that say the same of a device."""
    first, by = same[0], {each.node for each in same}
    if first.kind == "dead" and first.peer == node:
        who = "1 neighbour says" if len(by) == 1 else f"{len(by)} neighbours agree"
        return f"{who} that it is dead"
    if first.kind == "takeover" and first.peer == node and first.node:
        return f"{first.node} took {first.slot} over, in term {first.term}"
    about = f"{first.subject} ".removeprefix(f"{node} ").strip()
    return ": ".join(filter(None, (about, first.text))) or first.kind
