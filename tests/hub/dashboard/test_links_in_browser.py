"""In Chromium, what a customer sees who follows a site's dashboard link."""

import pytest
from playwright.sync_api import expect

from edge.api.alerts import Alerts
from hub.keys import links
from hub.keys.links import ShareLink
from tests.support import builders, cold_stores, corner_shops
from tests.support.dashboard_server import fixture_dashboard

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]
SITE = "store-1"
SECRET = "customer"


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    with fixture_dashboard(tmp_path_factory.mktemp("dashboard")) as running:
        running.show(corner_shops.healthy_fleet(2).state, builders.NOW)
        yield running


def store_links(served, *filters):
    """Store a link for each filter of series, and give the site a sensor alert."""
    stored = [
        ShareLink(
            name="customer",
            digest=links.hash_share_link_secret(SECRET),
            key=builders.OPERATOR.public,
            shows="all",
            site=SITE,
            series=series,
            made_at=builders.NOW,
            ends_at=builders.NOW + builders.DAY,
        )
        for series in filters
    ]

    async def store(writer):
        encoded = links.encode_share_links(stored)
        await writer.update_db_metadata(links.SITE_LINKS_DB_KEY, lambda _: encoded)
        own = tuple(each for each in cold_stores.ALERTS if SITE in each.sites)
        writer.site_alerts = {SITE: Alerts(alerts=own)}

    served.change_writer(store)


def test_a_revoked_link_advises_no_command_that_would_share_the_whole_fleet(served):
    store_links(served, ("*",))
    page = served.follow_link(SECRET)
    expect(page.locator("h1")).to_contain_text(SITE)
    store_links(served)
    assert page.reload().status == 401
    assert "revoked" in page.inner_text("body")
    assert "edgectl" not in page.inner_text("body")
    page.context.close()


@pytest.mark.parametrize(("series", "has_details"), [("*", True), ("energy/*", False)])
def test_a_link_for_some_series_says_that_a_hidden_alert_is_a_sensors(served, series, has_details):
    store_links(served, (series,))
    page = served.follow_link(SECRET)
    text = page.locator(".attention-item").first.inner_text()
    assert ("freezer-1" in text, "sensor" in text) == (has_details, not has_details)
    page.context.close()
