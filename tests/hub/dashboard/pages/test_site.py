import pytest

from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import SnapshotExtras
from hub.dashboard.pages import site
from hub.dashboard.pages.filters import PageFilters
from hub.dashboard.pages.site import SitePage
from tests.support import builders, corner_shops
from tests.support.corner_shops import Shops, at


def page(shops: Shops, name: str) -> SitePage:
    """A site's page."""
    seen = snapshot.take_snapshot(shops.state, SnapshotExtras(), shops.now)
    found = site.build_page(seen, name, PageFilters())
    assert found is not None
    return found


@pytest.mark.parametrize(
    ("name", "title"),
    [
        ("store-1", "store-1 is up."),
        ("store-2", "store-2 is offline."),
        ("store-3", "store-3: 1 replica down."),
        ("store-7", "store-7 is running without till-2."),
        ("store-45", "store-45 is awaiting approval."),
    ],
)
def test_a_site_is_one_sentence(name: str, title: str) -> None:
    """A technician looks at a phone."""
    assert page(corner_shops.troubled(), name).title == title


def test_a_site_says_what_moved_by_itself() -> None:
    """That is what nobody has to do."""
    found = page(corner_shops.troubled(), "store-7")
    assert found.text == ("7 of 8 replicas healthy, 1 down, 2 failed over to neighbours.")
    assert found.online_text == "6 of 7 devices online"


def test_who_was_revoked_is_no_longer_of_the_site() -> None:
    """Or it would count as one that plays."""
    shops = corner_shops.well(2)
    gone = corner_shops.print_of("store-1-gate")
    shops.add_document(builders.revocation(devices=(gone,)))
    assert page(shops, "store-1").online_text == "6 of 6 devices online"


def test_one_more_loss_is_thought_through() -> None:
    """Before it happens."""
    shops = corner_shops.well(2)
    outlook = page(shops, "store-1").outlook
    assert (outlook.badge, outlook.text) == ("ok", "Every movable replica can fail over.")
    lone = Shops()
    lone.site("kiosk", ["till-1"])
    lone.run("kiosk-till-1", "prices/prices.1")
    corner_shops.deployments(lone)
    outlook = page(lone.expire(), "kiosk").outlook
    assert (outlook.badge, outlook.text) == (
        "warning",
        ("Without kiosk-till-1 no device could run prices/prices.1: it has no neighbour."),
    )


def test_voters_that_are_missing_are_told() -> None:
    """Without most of them nothing strict moves."""
    shops = corner_shops.well(2)
    names = ["store-1-till-1", "store-1-till-2", "store-1-till-3"]
    ids = tuple(map(corner_shops.print_of, names))
    shops.add_document(builders.voters(site="store-1", voters=ids))
    shops.silence("store-1-till-3", at("14:00"))
    assert page(shops, "store-1").outlook.voters == (
        "Strict failover needs 2 of 3 voters. 2 are online: store-1-till-1, store-1-till-2."
    )


def test_there_is_no_page_of_no_site() -> None:
    """Nobody is there."""
    seen = snapshot.take_snapshot(corner_shops.well(1).state, SnapshotExtras(), corner_shops.NOW)
    assert site.build_page(seen, "store-77", PageFilters()) is None
