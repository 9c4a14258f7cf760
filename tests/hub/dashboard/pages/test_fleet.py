import pytest

from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardSnapshot, SnapshotExtras
from hub.dashboard.pages import filters, fleet
from hub.dashboard.pages.fleet import FleetPage
from hub.dashboard.parts.times import TimeFormatter
from tests.support import builders, corner_shops


@pytest.fixture(scope="module")
def seen() -> DashboardSnapshot:
    """The afternoon of the design."""
    shops = corner_shops.troubled()
    return snapshot.take_snapshot(shops.state, SnapshotExtras(), shops.now)


def page(seen: DashboardSnapshot, query: str = "") -> FleetPage:
    """The first page, as it is asked for."""
    return fleet.build_page(seen, filters.parse(query), TimeFormatter(now=seen.taken_at))


def test_sites_keep_their_places_and_say_what_is_wrong(seen) -> None:
    """Sorted by name, never by trouble."""
    tiles = {each.name: each for each in page(seen).tiles}
    assert list(tiles)[:3] == ["depot", "store-1", "store-2"]
    words = {name: each.state for name, each in tiles.items() if each.tint}
    assert words == {
        "depot": "1 degraded",
        "store-2": "offline",
        "store-3": "1 down",
        "store-5": "1 isolated",
        "store-7": "1 down",
        "store-45": "3 new",
    }
    assert tiles["store-1"].state == "7"


def test_a_site_at_which_somebody_works_is_calm() -> None:
    """Whoever pulled the plug knows."""
    shops = corner_shops.troubled()
    until = corner_shops.NOW + 60
    shops.add_document(builders.maintenance(site="store-7", until=until))
    seen = snapshot.take_snapshot(shops.state, SnapshotExtras(), shops.now)
    (tile,) = (each for each in page(seen).tiles if each.name == "store-7")
    assert (tile.tint, tile.badge, tile.state) == ("tint-muted", "inactive", "maintenance")
    assert tile.counts == {"inactive": 1, "ok": 6}


def test_a_search_finds_devices_and_their_sites(seen) -> None:
    """By site, name or role, in every state or in some."""
    found = page(seen, "q=till&state=down&state=offline")
    assert [each.name for each in found.tiles] == ["store-2", "store-7"]
    assert found.count_text == "2 of 10 sites"
    assert found.rows[0].name == "store-7-till-2"
    assert found.row_count == 4


def test_what_needs_a_person_is_there_whatever_is_searched(seen) -> None:
    """A filter must not hide a fire."""
    assert page(seen, "q=nobody").attention == page(seen).attention


def test_of_many_sites_only_those_with_a_doubt_are_drawn() -> None:
    """Thousands of green tiles tell nothing."""
    shops = corner_shops.Shops()
    for number in range(fleet.SITES_MAX + 1):
        shops.site(f"store-{number}", ["gate"])
    shops.expire().silence("store-200-gate", shops.now)
    seen = snapshot.take_snapshot(shops.state, SnapshotExtras(), shops.now)
    whole = page(seen)
    assert [each.name for each in whole.tiles] == ["store-200"]
    assert whole.more_sites == fleet.SITES_MAX
    assert len(page(seen, "q=store").tiles) == fleet.SITES_MAX


def test_a_large_site_shows_numbers() -> None:
    """Nobody counts forty dots."""
    shops = corner_shops.Shops()
    shops.site("depot", [f"gate-{number}" for number in range(40)])
    (tile,) = page(snapshot.take_snapshot(shops.expire().state, SnapshotExtras(), shops.now)).tiles
    assert (tile.badges, tile.counts) == ((), {"ok": 40})
