import pytest

from hub.dashboard.model import devices, snapshot
from hub.dashboard.model.devices import DeviceSummary
from hub.dashboard.model.snapshot import SnapshotExtras
from tests.support import corner_shops


@pytest.fixture(scope="module")
def lines() -> dict[str, DeviceSummary]:
    """The devices on the afternoon of the design."""
    shops = corner_shops.troubled()
    return dict(snapshot.take_snapshot(shops.state, SnapshotExtras(), shops.now).devices)


def test_a_dead_device_is_red_only_while_its_work_runs_nowhere(lines) -> None:
    """Else nobody believes red on the day when it counts."""
    till, spare = lines["store-7-till-2"], lines["depot-spare-1"]
    assert (till.badge, till.state, spare.badge, spare.state) == ("down", "dead", "warning", "dead")
    assert till.why == "tills/till is down until it is back; 2 replicas moved"
    assert spare.why == "prices.9 moved to depot-spare-2"


def test_a_device_is_red_whose_work_fails(lines) -> None:
    """The device itself is well."""
    line = lines["store-3-display-1"]
    assert (line.badge, line.state) == ("down", "down")
    assert line.why == "signs/player exited 9 times: cannot open /dev/dri/card0"


def test_everybody_else_is_as_the_hub_says(lines) -> None:
    """A silent device plays on, one that is relayed as well."""
    names = ["store-2-gate", "store-5-camera-1", "store-45-till-1", "store-1-gate"]
    assert [lines[each].badge for each in names] == ["offline", "isolated", "new", "ok"]
    assert lines["store-1-till-2"].runs == "payments 4, prices 21, tills 11"


def test_devices_come_as_people_count(lines) -> None:
    """10 is behind 2."""
    names = ["till-10", "till-2", "gate"]
    assert sorted(names, key=devices.natural_sort_key) == ["gate", "till-2", "till-10"]
    assert list(lines) == sorted(lines, key=devices.natural_sort_key)


def test_names_are_sorted_whatever_they_begin_with() -> None:
    """A number and a letter have no order in Python."""
    assert sorted(["a1", "1a", "11"], key=devices.natural_sort_key) == ["1a", "11", "a1"]


def test_a_reason_becomes_a_sentence() -> None:
    """A device's name stays as it is."""
    assert devices.as_sentence("dead, says n1") == "Dead, says n1."
    assert devices.as_sentence("till-1 passed it on") == "till-1 passed it on."
    assert devices.as_sentence("") == ""
