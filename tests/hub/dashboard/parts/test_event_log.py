from typing import Any

from edge.api.hub import Event
from hub.dashboard.parts import event_log


def event(subject: str, kind: str = "started", **parts: Any) -> Event:
    return Event(at=parts.pop("at", 1.0), kind=kind, subject=subject, text="x", **parts)


def log_texts(*events: Event) -> list[str]:
    """Return the lines of n1's event log."""
    return [each.text for each in event_log.device_log(events, "n1", at_most=2)]


def test_lists_only_events_that_name_the_device() -> None:
    other, listed = event("n10"), event("n1, n3", "assigned", at=2.0)
    replica = event("web/w@n1", "moved", at=3.0)
    assert log_texts(event("n1"), other, listed, replica) == ["web/w@n1: x", "n1, n3: x"]


def test_merges_the_same_event_from_several_neighbours() -> None:
    dead = [event(f"n{n} n1", "dead", node=f"n{n}", peer="n1") for n in (2, 3, 4)]
    parts = {"node": "n2", "peer": "n1", "slot": "web/web.1", "term": 2}
    taken = event("n2 web/web.1", "takeover", at=2.0, **parts)
    assert log_texts(*dead, taken) == [
        "n2 took over web/web.1, in term 2",
        "3 neighbours agree that it is dead",
    ]


def test_unknown_event_kind_is_ok() -> None:
    assert event_log.event_badge(event("n1", "dead")) == "down"
    assert event_log.event_badge(event("n1", "of tomorrow")) == "ok"


def test_only_the_end_of_an_alert_is_green() -> None:
    texts = (f"device-gone {change}: n1 is dead" for change in ("began", "updated", "ended"))
    events = (Event(at=1.0, kind="alert", subject="n1", text=text) for text in texts)
    assert [event_log.event_badge(each) for each in events] == ["warning", "warning", "ok"]
