from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import SnapshotExtras
from hub.dashboard.pages import enrol, filters
from hub.dashboard.pages.enrol import EnrolPage
from hub.dashboard.parts.times import TimeFormatter
from tests.support import corner_shops
from tests.support.corner_shops import NOW, Shops

NAMES = "store-45-camera-1 store-45-till-1 store-45-till-2"


def page(shops: Shops, query: str = "") -> EnrolPage:
    """The page of new devices."""
    seen = snapshot.take_snapshot(shops.state, SnapshotExtras(), NOW)
    return enrol.build_page(seen, filters.parse(query), TimeFormatter(now=NOW))


def test_devices_that_wait_are_shown_with_their_fingerprints() -> None:
    """As their own screens show them, so that people can compare."""
    found = page(corner_shops.troubled())
    assert found.title == "3 devices awaiting approval."
    ((site, newcomers),) = found.sites
    assert (site, len(newcomers)) == ("store-45", 3)
    first = newcomers[0]
    assert "d-" + "".join(first.groups) == first.device
    assert first.text == ("Raspberry Pi 4 Model B · 10.7.0.12 · with token v-store-45")


def test_the_command_lets_in_who_was_ticked() -> None:
    """Without JavaScript a form asks for it; nobody else's name gets in there."""
    shops = corner_shops.troubled()
    assert page(shops).command == f"edgectl node approve {NAMES}"
    some = page(shops, "device=store-45-till-1&device=store-1-till-1&device=;reboot")
    assert some.command == "edgectl node approve store-45-till-1"


def test_tokens_say_how_long_they_are_good() -> None:
    """And for how many."""
    (token,) = page(corner_shops.troubled()).tokens
    assert (token.used, token.share) == ("3 of 20 used", 15.0)
    assert token.text == "Expires at 18 Dec, 09:00. Requires approval."


def test_nobody_waits_where_all_are_let_in() -> None:
    """There is nothing to compare."""
    found = page(corner_shops.well(1))
    assert (found.title, found.sites) == ("No devices awaiting approval.", ())
