from math import inf

from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardSnapshot, SnapshotExtras
from hub.dashboard.parts import headline
from tests.support import corner_shops
from tests.support.corner_shops import Shops


def seen(shops: Shops) -> DashboardSnapshot:
    """The picture of some shops."""
    return snapshot.take_snapshot(shops.state, SnapshotExtras(), shops.now)


def title(shops: Shops) -> str:
    """The fleet in one sentence."""
    return headline.fleet_headline(seen(shops)).title


def test_the_fleet_is_one_sentence() -> None:
    """Somebody walks past the wall."""
    assert title(corner_shops.troubled()) == "2 of 66 replicas are down."
    assert title(corner_shops.well()) == "No replicas are down."
    assert title(Shops()) == "No devices yet."
    waiting = corner_shops.well()
    waiting.queue("store-45-gate", "store-45")
    assert title(waiting) == "No replicas are down. 1 device awaiting approval."


def test_a_hub_that_hears_nobody_says_so() -> None:
    """It does not say that nobody plays."""
    shops = corner_shops.well()
    shops.state.subscribed_since = inf
    assert title(shops) == "All devices are offline."


def test_the_numbers_add_up() -> None:
    """Each replica is healthy, unheard, on the way or down."""
    assert headline.fleet_headline(seen(corner_shops.troubled())).text == (
        "55 of 66 replicas are healthy. 9 are on unreachable devices, 2 are down."
    )
    assert headline.fleet_headline(seen(corner_shops.well())).text == "All 66 replicas are healthy."


def test_a_hub_that_just_started_says_what_it_does_not_know() -> None:
    """Else a quiet page would look like a quiet fleet."""
    shops = corner_shops.well()
    assert headline.notices(seen(shops), shops.now) == ()
    shops.state.subscribed_since = shops.now - 20
    (notice,) = headline.notices(seen(shops), shops.now)
    assert notice.title == "The hub started 20 s ago."
    assert notice.text == "All states are known in 40 s."
