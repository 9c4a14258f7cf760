from edge.trust import Refused
from hub.store.records import ReportRow
from hub.store.write_buffer import EVENTS_MAX, REFUSAL_EVENT_RATE, WriteBuffer


def row(device: str, at: float) -> ReportRow:
    """A report of which only the time matters."""
    return ReportRow(device=device, envelope=b"", facts=b"", instances=(), at=at)


def test_what_waits_is_taken_once() -> None:
    """The next flush has what came since."""
    backlog = WriteBuffer()
    backlog.add_event("k", "s", "one", 1.0)
    assert [each.text for each in backlog.take_batch().events] == ["one"]
    assert not backlog.take_batch()


def test_a_report_stays_until_it_is_written() -> None:
    """A newer one that came meanwhile stays longer."""
    backlog = WriteBuffer()
    backlog.reports = {"a": row("a", 1.0), "b": row("b", 1.0)}
    batch = backlog.take_batch()
    backlog.reports["b"] = row("b", 2.0)
    backlog.mark_written(batch.reports)
    assert backlog.reports == {"b": row("b", 2.0)}


def test_events_that_could_not_be_written_are_kept_in_order() -> None:
    """The disk was full for a moment."""
    backlog = WriteBuffer()
    backlog.add_event("k", "s", "one", 1.0)
    batch = backlog.take_batch()
    backlog.add_event("k", "s", "two", 2.0)
    backlog.requeue(batch.events)
    assert [each.text for each in backlog.take_batch().events] == ["one", "two"]


def test_a_disk_that_stays_full_does_not_fill_memory() -> None:
    """The oldest events go."""
    backlog = WriteBuffer()
    for number in range(EVENTS_MAX + 1):
        backlog.add_event("k", "s", str(number), 1.0)
    events = backlog.take_batch().events
    assert (len(events), events[0].text) == (EVENTS_MAX, "1")


def test_every_refusal_is_counted_and_some_are_written_down() -> None:
    """A flood shows as a number."""
    backlog = WriteBuffer()
    many = int(REFUSAL_EVENT_RATE.burst) + 10
    for _ in range(many):
        backlog.record_refusal(Refused(reason="unsigned", problem="p", kind="node"), 1.0)
    backlog.record_refusal(Refused(reason="expired", problem="late"), 1.0)
    assert backlog.counters == {"node: unsigned": many, "message: expired": 1}
    events = backlog.take_batch().events
    assert len(events) == int(REFUSAL_EVENT_RATE.burst) + 1
    assert (events[-1].subject, events[-1].text) == ("message", "expired: late")
