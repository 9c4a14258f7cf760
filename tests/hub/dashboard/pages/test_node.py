from typing import Any

import pytest

from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardSnapshot, SnapshotExtras
from hub.dashboard.pages import node
from hub.dashboard.pages.node import NodePage
from hub.dashboard.parts.times import TimeFormatter
from tests.support import corner_shops
from tests.support.corner_shops import NOW

CLOCK = TimeFormatter(now=NOW)


@pytest.fixture(scope="module")
def seen() -> DashboardSnapshot:
    """The afternoon of the design."""
    shops = corner_shops.troubled()
    return snapshot.take_snapshot(shops.state, SnapshotExtras(events=shops.events), shops.now)


def page(seen: DashboardSnapshot, name: str) -> NodePage:
    """A device's page."""
    found = node.build_page(seen, name, CLOCK)
    assert found is not None
    return found


def test_a_lost_device_says_where_its_work_is(seen) -> None:
    """A technician stands in the shop."""
    found = page(seen, "store-7-till-2")
    assert found.title == "store-7-till-2 is dead."
    assert found.text == (("down", "1 replica is down"), ("ok", "2 moved to neighbours"))
    assert [(each.replica.name, each.where) for each in found.replicas] == [
        ("tills/till", "nowhere: it is bound to this device"),
        ("prices/prices.7", "till-3"),
        ("payments/queue.7", "till-1"),
    ]
    assert [each.downtime for each in found.replicas] == ["12 min", "1.6 s", "8.1 s"]
    assert found.reason.startswith("Dead, say store-7-camera-1, ")


@pytest.mark.parametrize(
    ("name", "steps"),
    [
        ("store-7-till-2", "Check, Cordon, Revoke"),
        ("store-45-till-1", "Approve, Revoke"),
        ("store-1-till-2", "Cordon, Drain, Revoke"),
    ],
)
def test_each_step_makes_sense_now(seen, name: str, steps: str) -> None:
    """And each has its command, for the page holds no key."""
    found = page(seen, name).steps
    assert ", ".join(each.name for each in found) == steps
    assert all(each.command.endswith(f" {name}") for each in found if each.command)


def test_a_device_that_was_set_aside_can_come_back() -> None:
    """By the command that does it."""
    shops = corner_shops.well(1)
    shops.join("store-1-spare", "store-1", scheduling="drained")
    shops.add_report("store-1-spare", shops.now)
    found = page(snapshot.take_snapshot(shops.state, SnapshotExtras(), NOW), "store-1-spare")
    assert found.title == "store-1-spare is drained."
    assert found.steps[0].command == "edgectl node uncordon store-1-spare"


def test_a_device_says_what_it_is(seen) -> None:
    """As it is printed on its box, and on its screen."""
    found = page(seen, "store-7-till-2")
    told: dict[str, Any] = dict(found.facts)
    assert told["Model"] == "Raspberry Pi 4 Model B, arm64"
    assert told["Size"] == "4 cores, 3.7 GiB memory"
    assert told["Disk"] == "9.1 of 29 GiB free"
    assert told["Labels"] == "role=till"
    assert node.format_fingerprint("d-94806dc476ac2f3f0689c973") == "9480 6dc4 76ac 2f3f 0689 c973"


def test_there_is_no_page_of_nobody(seen) -> None:
    """The address may be an old one."""
    assert node.build_page(seen, "store-77", CLOCK) is None
