import pytest

from edge.api.alerts import AlertRow
from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardExtras, DashboardSnapshot
from hub.dashboard.pages import filters, fleet
from hub.dashboard.pages.fleet import FleetPage
from hub.dashboard.parts.times import TimeFormatter
from tests.support import builders, corner_shops


@pytest.fixture(scope="module")
def taken() -> DashboardSnapshot:
    """The snapshot of a fleet with several problems."""
    shops = corner_shops.faulty_fleet()
    return snapshot.take_snapshot(shops.state, DashboardExtras(), shops.now)


def page(taken: DashboardSnapshot, query: str = "") -> FleetPage:
    """Build the overview page for a query."""
    return fleet.build_page(
        taken, filters.parse_page_filters(query), TimeFormatter(now=taken.taken_at)
    )


def test_tiles_are_sorted_by_name_and_show_problems(taken) -> None:
    tiles = {each.name: each for each in page(taken).tiles}
    assert list(tiles)[:3] == ["depot", "store-1", "store-2"]
    states = {name: each.state for name, each in tiles.items() if each.tint}
    assert states == {
        "depot": "1 degraded",
        "store-2": "offline",
        "store-3": "1 down",
        "store-5": "1 isolated",
        "store-7": "1 down",
        "store-45": "3 new",
    }
    assert tiles["store-1"].state == "7"


def test_site_under_maintenance_is_not_highlighted() -> None:
    shops = corner_shops.faulty_fleet()
    until = corner_shops.NOW + 60
    shops.add_document(builders.maintenance(site="store-7", until=until))
    taken = snapshot.take_snapshot(shops.state, DashboardExtras(), shops.now)
    (tile,) = (each for each in page(taken).tiles if each.name == "store-7")
    assert (tile.tint, tile.badge, tile.state) == ("tint-muted", "inactive", "maintenance")
    assert tile.counts == {"inactive": 1, "ok": 6}


def test_search_filters_devices_and_sites(taken) -> None:
    result = page(taken, "q=till&state=down&state=offline")
    assert [each.name for each in result.tiles] == ["store-2", "store-7"]
    assert result.count_text == "2 of 10 sites"
    assert result.rows[0].name == "store-7-till-2"
    assert result.row_count == 4


def test_search_does_not_filter_the_attention_list(taken) -> None:
    assert page(taken, "q=nobody").attention == page(taken).attention


def test_large_fleet_shows_only_sites_with_problems() -> None:
    shops = corner_shops.Shops()
    for number in range(fleet.SITES_SHOWN_MAX + 1):
        shops.site(f"store-{number}", ["gate"])
    shops.settle().silence("store-200-gate", shops.now)
    taken = snapshot.take_snapshot(shops.state, DashboardExtras(), shops.now)
    whole = page(taken)
    assert [each.name for each in whole.tiles] == ["store-200"]
    assert whole.more_sites == fleet.SITES_SHOWN_MAX
    assert len(page(taken, "q=store").tiles) == fleet.SITES_SHOWN_MAX


def test_large_site_shows_counts_instead_of_badges() -> None:
    shops = corner_shops.Shops()
    shops.site("depot", [f"gate-{number}" for number in range(40)])
    (tile,) = page(snapshot.take_snapshot(shops.settle().state, DashboardExtras(), shops.now)).tiles
    assert (tile.badges, tile.counts) == ((), {"ok": 40})


@pytest.mark.parametrize("kind", ["metric-limit", "metric-missing", "address-down"])
def test_an_alert_marks_its_tile_and_its_heading_until_it_resolves(kind) -> None:
    shops = corner_shops.healthy_fleet()
    pages = []
    for is_over in (False, True):
        alert = AlertRow(
            id="a", kind=kind, text="t", began_at=1, sites=("store-2",), is_resolving=is_over
        )
        extras = DashboardExtras(alerts=(alert,))
        pages.append(page(snapshot.take_snapshot(shops.state, extras, shops.now)))
    active, resolving = pages
    assert [each.name for each in active.tiles if each.tint] == ["store-2"]
    assert not any(each.tint for each in resolving.tiles)
    assert active.attention[0].title != resolving.attention[0].title
