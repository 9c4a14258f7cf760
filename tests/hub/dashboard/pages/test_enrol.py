from hub.api import rows
from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardExtras
from hub.dashboard.pages import enrol, filters
from hub.dashboard.pages.enrol import EnrolPage
from hub.dashboard.parts.times import TimeFormatter
from hub.keys.enrolment import IssuedCertificate
from tests.support import corner_shops
from tests.support.corner_shops import NOW, Shops

NAMES = "store-45-camera-1 store-45-till-1 store-45-till-2"


def page(shops: Shops, query: str = "") -> EnrolPage:
    """Build the enrolment page."""
    taken = snapshot.take_snapshot(shops.state, DashboardExtras(), NOW)
    return enrol.build_page(taken, filters.parse_page_filters(query), TimeFormatter(now=NOW))


def test_shows_pending_devices_with_their_fingerprints() -> None:
    result = page(corner_shops.faulty_fleet())
    assert result.title == "3 devices awaiting approval."
    ((site, pending),) = result.sites
    assert (site, len(pending)) == ("store-45", 3)
    first = pending[0]
    assert "d-" + "".join(first.groups) == first.device
    assert first.text == ("Raspberry Pi 4 Model B · 10.7.0.12 · with token v-store-45")


def test_approve_command_has_only_selected_pending_devices() -> None:
    shops = corner_shops.faulty_fleet()
    assert page(shops).command == f"edgectl node approve {NAMES}"
    some = page(shops, "device=store-45-till-1&device=store-1-till-1&device=;reboot")
    assert some.command == "edgectl node approve store-45-till-1"


def test_shows_token_usage_and_expiry() -> None:
    (token,) = page(corner_shops.faulty_fleet()).tokens
    assert (token.used, token.share) == ("3 of 20 used", 15.0)
    assert token.text == "Expires 18 Dec, 09:00. Requires approval."


def test_page_without_pending_devices() -> None:
    result = page(corner_shops.healthy_fleet(1))
    assert (result.title, result.sites) == ("No devices awaiting approval.", ())


def test_a_replacement_has_its_own_join_time() -> None:
    shops = corner_shops.faulty_fleet()
    name = "store-45-camera-1"
    ledger = shops.state.ledger
    own = ledger.members[ledger.names[name]].member.keys.tls
    shops.state.issued[name] = [
        IssuedCertificate(serial=1, subject=name, key=key, issued_at=at, not_after=2 * NOW, pem=b"")
        for key, at in (("replaced", NOW - 900), (own, NOW - 300), (own, NOW))
    ]
    ((_, pending),) = page(shops).sites
    assert TimeFormatter(now=NOW).short_time(NOW - 300) in pending[0].text
    view = shops.state.view(NOW)
    assert rows.node_row(view, view.statuses[name]).joined_at == NOW - 300
