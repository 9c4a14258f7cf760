from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardExtras
from tests.support import corner_shops


def test_snapshot_has_devices_replicas_and_tokens() -> None:
    shops = corner_shops.faulty_fleet()
    taken = snapshot.take_snapshot(shops.state, DashboardExtras(version="1.2"), shops.now)
    assert (taken.fleet, taken.taken_at) == ("corner-shops", shops.now)
    assert len(taken.devices) == 8 * 7 + 6 + 3
    assert [each.name for each in taken.pending_devices] == [
        "store-45-camera-1",
        "store-45-till-1",
        "store-45-till-2",
    ]
    assert [each.used for each in taken.tokens] == [3]
    assert taken.replicas["prices/prices.7"].row.node == "store-7-till-3"
