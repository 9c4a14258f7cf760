from typing import Any

import pytest

from edge.documents.upgrades import UpgradeStatus
from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardExtras, DashboardSnapshot
from hub.dashboard.pages import node
from hub.dashboard.pages.node import NodePage
from hub.dashboard.parts.times import TimeFormatter
from tests.support import corner_shops
from tests.support.corner_shops import NOW

CLOCK = TimeFormatter(now=NOW)


@pytest.fixture(scope="module")
def taken() -> DashboardSnapshot:
    """The snapshot of a fleet with several problems."""
    shops = corner_shops.faulty_fleet()
    return snapshot.take_snapshot(shops.state, DashboardExtras(events=shops.events), shops.now)


def page(taken: DashboardSnapshot, name: str) -> NodePage:
    """Build a device's page."""
    result = node.build_page(taken, name, CLOCK)
    assert result is not None
    return result


def test_dead_device_shows_where_its_replicas_moved(taken) -> None:
    result = page(taken, "store-7-till-2")
    assert result.title == "store-7-till-2 is dead."
    assert result.text == (("down", "1 replica is down"), ("ok", "2 moved to neighbours"))
    assert [(each.replica.name, each.where) for each in result.replicas] == [
        ("tills/till", "nowhere: it is bound to this device"),
        ("prices/prices.7", "till-3"),
        ("payments/queue.7", "till-1"),
    ]
    assert [each.downtime for each in result.replicas] == ["12 min", "1.6 s", "8.1 s"]
    assert result.reason.startswith("Dead according to store-7-camera-1, ")


@pytest.mark.parametrize(
    ("name", "steps"),
    [
        ("store-7-till-2", "Check, Cordon, Revoke"),
        ("store-45-till-1", "Approve, Revoke"),
        ("store-1-till-2", "Cordon, Drain, Revoke"),
    ],
)
def test_actions_match_the_device_state(taken, name: str, steps: str) -> None:
    result = page(taken, name).steps
    assert ", ".join(each.name for each in result) == steps
    assert all(each.command.endswith(f" {name}") for each in result if each.command)


def test_only_a_device_with_an_updater_offers_a_reboot() -> None:
    shops = corner_shops.healthy_fleet(1)
    updater = UpgradeStatus(system="package", architecture="amd64")
    shops.add_device_report("store-1-till-1", shops.now, updater)
    taken = snapshot.take_snapshot(shops.state, DashboardExtras(), NOW)
    assert "Reboot" in [each.name for each in page(taken, "store-1-till-1").steps]
    assert "Reboot" not in [each.name for each in page(taken, "store-1-till-2").steps]


def test_drained_device_offers_uncordon() -> None:
    shops = corner_shops.healthy_fleet(1)
    shops.join("store-1-spare", "store-1", scheduling="drained")
    shops.add_device_report("store-1-spare", shops.now)
    result = page(snapshot.take_snapshot(shops.state, DashboardExtras(), NOW), "store-1-spare")
    assert result.title == "store-1-spare is drained."
    assert result.steps[0].command == "edgectl node uncordon store-1-spare"


def test_shows_hardware_labels_and_fingerprint(taken) -> None:
    result = page(taken, "store-7-till-2")
    facts: dict[str, Any] = dict(result.facts)
    assert facts["Model"] == "Raspberry Pi 4 Model B, arm64"
    assert facts["Size"] == "4 cores, 3.7 GiB memory"
    assert facts["Disk"] == "9.1 of 29 GiB free"
    assert facts["Labels"] == "role=till"
    assert node.format_fingerprint("d-94806dc476ac2f3f0689c973") == "9480 6dc4 76ac 2f3f 0689 c973"


def test_unknown_device_has_no_page(taken) -> None:
    assert node.build_page(taken, "store-77", CLOCK) is None


def test_dead_device_was_last_seen_at_its_last_heartbeat() -> None:
    shops = corner_shops.faulty_fleet()
    heartbeat = corner_shops.at("14:02:07")
    shops.add_device_report("store-7-till-2", heartbeat - 90)
    taken = snapshot.take_snapshot(shops.state, DashboardExtras(events=shops.events), NOW)
    assert round(page(taken, "store-7-till-2").device.since) == heartbeat
