import pytest
from msgspec.structs import replace

from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardExtras
from hub.dashboard.pages import render_page, site
from hub.dashboard.pages.filters import PageFilters
from hub.dashboard.pages.site import SitePage
from tests.support import builders, corner_shops
from tests.support.corner_shops import Shops, at


def page(shops: Shops, name: str) -> SitePage:
    """Build a site's page."""
    taken = snapshot.take_snapshot(shops.state, DashboardExtras(), shops.now)
    result = site.build_page(taken, name, PageFilters())
    assert result is not None
    return result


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
def test_title_summarises_the_site(name: str, title: str) -> None:
    assert page(corner_shops.faulty_fleet(), name).title == title


def test_text_counts_healthy_down_and_moved_replicas() -> None:
    result = page(corner_shops.faulty_fleet(), "store-7")
    assert result.text == ("7 of 8 replicas healthy, 1 down, 2 failed over to neighbours.")
    assert result.online_text == "6 of 7 devices online"


def test_revoked_device_is_not_counted() -> None:
    shops = corner_shops.healthy_fleet(2)
    gone = corner_shops.fingerprint_of("store-1-gate")
    shops.add_document(builders.revocation(devices=(gone,)))
    assert page(shops, "store-1").online_text == "6 of 6 devices online"


def test_outlook_predicts_whether_failover_would_work() -> None:
    shops = corner_shops.healthy_fleet(2)
    outlook = page(shops, "store-1").outlook
    assert (outlook.badge, outlook.text) == ("ok", "Every movable replica can fail over.")
    lone = Shops()
    lone.site("kiosk", ["till-1"])
    lone.run("kiosk-till-1", "prices/prices.1")
    corner_shops.deployments(lone)
    outlook = page(lone.settle(), "kiosk").outlook
    assert (outlook.badge, outlook.text) == (
        "warning",
        ("If kiosk-till-1 goes down, no device could run prices/prices.1: it has no neighbour."),
    )


def test_outlook_lists_the_online_voters() -> None:
    shops = corner_shops.healthy_fleet(2)
    names = ["store-1-till-1", "store-1-till-2", "store-1-till-3"]
    ids = tuple(map(corner_shops.fingerprint_of, names))
    shops.add_document(builders.voters(site="store-1", voters=ids))
    shops.silence("store-1-till-3", at("14:00"))
    assert page(shops, "store-1").outlook.voters == (
        "At-most-once (strict) failover needs 2 of 3 quorum members. "
        "2 are online: store-1-till-1, store-1-till-2."
    )


def test_unknown_site_has_no_page() -> None:
    taken = snapshot.take_snapshot(
        corner_shops.healthy_fleet(1).state, DashboardExtras(), corner_shops.NOW
    )
    assert site.build_page(taken, "store-77", PageFilters()) is None


def test_a_dashboard_link_shows_no_record() -> None:
    shops = corner_shops.healthy_fleet(1)
    shops.add_document(builders.site_record(site="store-1", values={"phone": "555-0100"}))
    for_guests = snapshot.take_snapshot(shops.state, DashboardExtras(), shops.now)
    for_operators = replace(for_guests, shows_values=True)
    assert "555-0100" in render_page("/sites/store-1", "", for_operators, shops.now).page
    assert "555-0100" not in render_page("/sites/store-1", "", for_guests, shops.now).page


def test_site_without_a_healthy_replica_is_not_called_running() -> None:
    shops = corner_shops.healthy_fleet(1)
    for each in ("depot-camera-1", "depot-spare-1"):
        shops.silence(each, at("14:02:07"), "dead")
    assert page(shops, "depot").title.startswith("depot is down")
