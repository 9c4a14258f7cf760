from edge.api.alerts import AlertRow
from hub.alerts.notifications import outbox
from hub.alerts.notifications.outbox import NOTIFICATION_MAX_AGE, NOTIFICATIONS_MAX, Outbox


def row(name: str, **changes: float) -> AlertRow:
    """An alert that began."""
    return AlertRow(id=name, kind="flapping", text=name, began_at=1.0, **changes)


def drain(box: Outbox, receiver: str, now: float = 0.0) -> list[str]:
    """Return the keys of all notifications that are due for a receiver."""
    keys = []
    while notice := outbox.next_notification(box, receiver, now):
        keys.append(notice.idempotency_key)
        box = outbox.mark_delivered(box, receiver, notice)
    return keys


def test_each_receiver_gets_all_notifications_in_order() -> None:
    box = outbox.set_receivers(Outbox(), ["a", "b"])
    box = outbox.add_notifications(box, [row("1"), row("1", ended_at=2.0), row("2")], 0.0)
    assert drain(box, "a") == drain(box, "b") == ["1.began", "1.ended", "2.began"]


def test_new_receiver_starts_at_the_end_of_the_queue() -> None:
    box = outbox.add_notifications(outbox.set_receivers(Outbox(), ["a"]), [row("1")], 0.0)
    box = outbox.set_receivers(box, ["a", "b"])
    assert (drain(box, "a"), drain(box, "b")) == (["1.began"], [])
    assert drain(outbox.add_notifications(box, [row("2")], 0.0), "b") == ["2.began"]


def test_drops_excess_and_expired_notifications() -> None:
    box = outbox.set_receivers(Outbox(), ["a"])
    for number in range(NOTIFICATIONS_MAX + 5):
        box = outbox.add_notifications(box, [row(str(number))], float(number))
    assert len(box.notices) == NOTIFICATIONS_MAX
    assert drain(box, "a")[0] == "5.began"
    assert drain(box, "a", NOTIFICATION_MAX_AGE + NOTIFICATIONS_MAX + 5) == []


def test_retry_delay_doubles_up_to_an_hour() -> None:
    delays = [outbox.retry_delay(failures) for failures in range(1, 50)]
    assert delays[:3] == [5.0, 10.0, 20.0]
    assert delays[-1] == 3600.0
