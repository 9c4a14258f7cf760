import pytest

from hub.broker.reply_tracker import DeviceReplyTracker
from hub.fleet import devices
from hub.fleet.devices import DevicePresence, LivenessData
from tests.support import builders


def retry_times(reported_at: float, presence: DevicePresence | None) -> list[int]:
    """Return when the hub republishes for a device that was asked at time 100."""
    report = builders.report(builders.Device("n1"), 1)
    signals = LivenessData(
        reports={"id": devices.to_received_report(report, reported_at, None)},
        presence={"id": presence} if presence else {},
    )
    tracker = DeviceReplyTracker()
    tracker.expect_reply(["n1", "stranger"], 100)
    times = [t for t in range(100, 2000, 5) if tracker.overdue_devices({"n1": "id"}, signals, t)]
    assert tracker == DeviceReplyTracker()
    return times


@pytest.mark.parametrize(
    ("reported_at", "presence"),
    [(50, None), (101, None), (50, DevicePresence(is_online=True, at=101))],
    ids=["silent", "a report that the broker kept", "here without a report"],
)
def test_retries_three_times_without_a_reply(reported_at, presence):
    assert retry_times(reported_at, presence) == [120, 180, 480]


def test_does_not_retry_for_a_device_that_replied_or_is_offline():
    assert retry_times(101, DevicePresence(is_online=True, at=101)) == []
    assert retry_times(50, DevicePresence(is_online=False, at=60)) == []
