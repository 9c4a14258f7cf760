from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import SnapshotExtras
from tests.support import corner_shops


def test_a_picture_has_everything_the_pages_show() -> None:
    """It is made once for everybody who looks."""
    shops = corner_shops.troubled()
    seen = snapshot.take_snapshot(shops.state, SnapshotExtras(version="1.2"), shops.now)
    assert (seen.fleet, seen.taken_at) == ("corner-shops", shops.now)
    assert len(seen.devices) == 8 * 7 + 6 + 3
    assert [each.name for each in seen.pending_devices] == [
        "store-45-camera-1",
        "store-45-till-1",
        "store-45-till-2",
    ]
    assert [each.used for each in seen.tokens] == [3]
    assert seen.replicas["prices/prices.7"].row.node == "store-7-till-3"
