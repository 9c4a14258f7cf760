import pytest

from hub.broker.reply_tracker import ReplyTracker
from hub.fleet import devices
from hub.fleet.devices import DeviceSignals, Presence
from tests.support import builders


def repeats(reported_at: float, presence: Presence | None) -> list[int]:
    """When a device that was asked at 100 is asked again."""
    report = builders.report(builders.Device("n1"), 1)
    signals = DeviceSignals(
        reports={"id": devices.record_report(report, reported_at, None)},
        presence={"id": presence} if presence else {},
    )
    roll = ReplyTracker()
    roll.expect_reply(["n1", "stranger"], 100)
    found = [t for t in range(100, 2000, 5) if roll.overdue({"n1": "id"}, signals, t)]
    assert roll == ReplyTracker()
    return found


@pytest.mark.parametrize(
    ("reported_at", "presence"),
    [(50, None), (101, None), (50, Presence(is_online=True, at=101))],
    ids=["silent", "a report that the broker kept", "here without a report"],
)
def test_who_does_not_report_is_asked_three_times_more(reported_at, presence):
    """A device that is gone costs nothing in the end."""
    assert repeats(reported_at, presence) == [120, 180, 480]


def test_who_reported_or_is_away_is_left_alone():
    """An idle fleet hears nothing."""
    assert repeats(101, Presence(is_online=True, at=101)) == []
    assert repeats(50, Presence(is_online=False, at=60)) == []
