from edge.trust import Refused
from hub.store.records import DeviceReportRow
from hub.store.write_buffer import BUFFERED_EVENTS_MAX, REJECTION_RATE_LIMIT, WriteBuffer


def row(device: str, at: float) -> DeviceReportRow:
    """A report of which only the time matters."""
    return DeviceReportRow(device=device, envelope=b"", facts=b"", instances=(), at=at)


def test_events_are_taken_once() -> None:
    buffer = WriteBuffer()
    buffer.add_event("k", "s", "one", 1.0)
    assert [each.text for each in buffer.take_batch().events] == ["one"]
    assert not buffer.take_batch()


def test_report_stays_buffered_until_it_is_written() -> None:
    buffer = WriteBuffer()
    buffer.reports = {"a": row("a", 1.0), "b": row("b", 1.0)}
    batch = buffer.take_batch()
    buffer.reports["b"] = row("b", 2.0)
    buffer.mark_written(batch.reports)
    assert buffer.reports == {"b": row("b", 2.0)}


def test_requeued_events_keep_their_order() -> None:
    buffer = WriteBuffer()
    buffer.add_event("k", "s", "one", 1.0)
    batch = buffer.take_batch()
    buffer.add_event("k", "s", "two", 2.0)
    buffer.requeue_events(batch.events)
    assert [each.text for each in buffer.take_batch().events] == ["one", "two"]


def test_full_buffer_drops_the_oldest_events() -> None:
    buffer = WriteBuffer()
    for number in range(BUFFERED_EVENTS_MAX + 1):
        buffer.add_event("k", "s", str(number), 1.0)
    events = buffer.take_batch().events
    assert (len(events), events[0].text) == (BUFFERED_EVENTS_MAX, "1")


def test_all_refusals_are_counted_but_their_events_are_rate_limited() -> None:
    buffer = WriteBuffer()
    many = int(REJECTION_RATE_LIMIT.burst) + 10
    for _ in range(many):
        buffer.record_rejected_message(Refused(reason="unsigned", problem="p", kind="node"), 1.0)
    buffer.record_rejected_message(Refused(reason="expired", problem="late"), 1.0)
    assert buffer.counters == {"node: unsigned": many, "message: expired": 1}
    events = buffer.take_batch().events
    assert len(events) == int(REJECTION_RATE_LIMIT.burst) + 1
    assert (events[-1].subject, events[-1].text) == ("message", "expired: late")
