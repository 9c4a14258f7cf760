from typing import Any

from edge.api.hub import Event
from hub.dashboard.parts import event_log


def event(subject: str, kind: str = "started", **parts: Any) -> Event:
    """Something that happened."""
    return Event(at=parts.pop("at", 1.0), kind=kind, subject=subject, text="x", **parts)


def told(*events: Event) -> list[str]:
    """What the page of n1 says of them."""
    return [each.text for each in event_log.device_log(events, "n1", at_most=2)]


def test_events_of_a_device_are_those_that_name_it() -> None:
    """Its neighbours may have told them; others have longer names."""
    other, listed = event("n10"), event("n1, n3", "assigned", at=2.0)
    replica = event("web/w@n1", "moved", at=3.0)
    assert told(event("n1"), other, listed, replica) == ["web/w@n1: x", "n1, n3: x"]


def test_neighbours_that_say_the_same_are_one_line() -> None:
    """Six of them agree within a second."""
    dead = [event(f"n{n} n1", "dead", node=f"n{n}", peer="n1") for n in (2, 3, 4)]
    parts = {"node": "n2", "peer": "n1", "slot": "web/web.1", "term": 2}
    taken = event("n2 web/web.1", "takeover", at=2.0, **parts)
    assert told(*dead, taken) == [
        "n2 took over web/web.1, in term 2",
        "3 neighbours agree that it is dead",
    ]


def test_a_kind_without_a_sign_went_as_it_should() -> None:
    """A new kind of event is no alarm."""
    assert event_log.badge(event("n1", "dead")) == "down"
    assert event_log.badge(event("n1", "of tomorrow")) == "ok"
