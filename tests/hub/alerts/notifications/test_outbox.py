from edge.api.alerts import AlertRow
from hub.alerts.notifications import outbox
from hub.alerts.notifications.outbox import MAX_AGE, NOTIFICATIONS_MAX, Outbox


def row(name: str, **changes: float) -> AlertRow:
    """An alert that began."""
    return AlertRow(id=name, kind="flapping", text=name, began_at=1.0, **changes)


def told(box: Outbox, way: str, now: float = 0.0) -> list[str]:
    """Everything a way is told until nothing is due."""
    found = []
    while notice := outbox.next_notification(box, way, now):
        found.append(notice.key)
        box = outbox.mark_delivered(box, way, notice)
    return found


def test_each_way_is_told_everything_in_order() -> None:
    """One that is slow keeps no other waiting."""
    box = outbox.set_receivers(Outbox(), ["a", "b"])
    box = outbox.add(box, [row("1"), row("1", ended_at=2.0), row("2")], 0.0)
    assert told(box, "a") == told(box, "b") == ["1.began", "1.ended", "2.began"]


def test_a_new_way_begins_with_what_comes() -> None:
    """Who is named today need not hear of last week."""
    box = outbox.add(outbox.set_receivers(Outbox(), ["a"]), [row("1")], 0.0)
    box = outbox.set_receivers(box, ["a", "b"])
    assert (told(box, "a"), told(box, "b")) == (["1.began"], [])
    assert told(outbox.add(box, [row("2")], 0.0), "b") == ["2.began"]


def test_it_is_bounded_and_old_news_are_none() -> None:
    """A mail server that is gone for a year fills no disk."""
    box = outbox.set_receivers(Outbox(), ["a"])
    for number in range(NOTIFICATIONS_MAX + 5):
        box = outbox.add(box, [row(str(number))], float(number))
    assert len(box.notices) == NOTIFICATIONS_MAX
    assert told(box, "a")[0] == "5.began"
    assert told(box, "a", MAX_AGE + NOTIFICATIONS_MAX + 5) == []


def test_it_rests_longer_after_each_failure() -> None:
    """From seconds to an hour."""
    rests = [outbox.retry_delay(failures) for failures in range(1, 50)]
    assert rests[:3] == [5.0, 10.0, 20.0]
    assert rests[-1] == 3600.0
