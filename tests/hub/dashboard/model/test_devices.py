import pytest

from hub.dashboard.model import devices, snapshot
from hub.dashboard.model.devices import DeviceSummary
from hub.dashboard.model.snapshot import DashboardExtras
from tests.support import corner_shops


@pytest.fixture(scope="module")
def summaries() -> dict[str, DeviceSummary]:
    """The device summaries of a fleet with several problems."""
    shops = corner_shops.faulty_fleet()
    return dict(snapshot.take_snapshot(shops.state, DashboardExtras(), shops.now).devices)


def test_dead_device_is_down_only_if_a_replica_runs_nowhere(summaries) -> None:
    """Red must mean that a service is down."""
    till, spare = summaries["store-7-till-2"], summaries["depot-spare-1"]
    assert (till.badge, till.state, spare.badge, spare.state) == ("down", "dead", "warning", "dead")
    assert till.why == "tills/till is down until it is back; 2 replicas moved"
    assert spare.why == "prices/prices.9 moved to depot-spare-2"


def test_device_with_a_failing_replica_is_down(summaries) -> None:
    device = summaries["store-3-display-1"]
    assert (device.badge, device.state) == ("down", "down")
    assert device.why == "signs/player failed 9 times: cannot open /dev/dri/card0"


def test_other_devices_get_the_badge_of_their_state(summaries) -> None:
    names = ["store-2-gate", "store-5-camera-1", "store-45-till-1", "store-1-gate"]
    assert [summaries[each].badge for each in names] == ["offline", "isolated", "new", "ok"]
    assert summaries["store-1-till-2"].runs == "payments 4, prices 21, tills 11"


def test_devices_are_sorted_naturally(summaries) -> None:
    names = ["till-10", "till-2", "gate"]
    assert sorted(names, key=devices.natural_sort_key) == ["gate", "till-2", "till-10"]
    assert list(summaries) == sorted(summaries, key=devices.natural_sort_key)


def test_sorts_names_that_start_with_a_digit_or_a_letter() -> None:
    """Python cannot compare a number with a string."""
    assert sorted(["a1", "1a", "11"], key=devices.natural_sort_key) == ["1a", "11", "a1"]


def test_as_sentence_keeps_the_case_of_a_leading_name() -> None:
    assert devices.as_sentence("dead, says n1") == "Dead, says n1."
    assert devices.as_sentence("till-1 passed it on") == "till-1 passed it on."
    assert devices.as_sentence("") == ""
