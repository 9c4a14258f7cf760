"""In Chromium, a site without a device can be found, and its page shows its record."""

import pytest
from playwright.sync_api import expect

from edge.model import Hours
from tests.support import builders, corner_shops
from tests.support.dashboard_server import fixture_dashboard

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]
VALUES = {"name": "<b>Dr & Co</b>", "k" * 63: "v" * 200, "phone": "+49 30 123456"}
OVERFLOW = "document.documentElement.scrollWidth - innerWidth"


@pytest.mark.parametrize("width", [360, 1280])
def test_a_site_is_found_and_shown_until_it_is_removed(tmp_path, width):
    shops = corner_shops.healthy_fleet(4)
    hours = Hours(opens="0 7 * * 1-6", lasts=46800, zone="Europe/Berlin")
    for name in ("store-1", *(f"clinic-{number:03}" for number in range(300))):
        settings = {"timezone": hours.zone, "hours": hours, "values": VALUES}
        shops.add_document(builders.site_record(site=name, **settings))
    with fixture_dashboard(tmp_path) as served:
        served.show(shops.state, shops.now)
        page = served.open("/", {"width": width, "height": 800})
        page.screenshot(path=tmp_path / "fleet.png", full_page=True)
        page.get_by_role("searchbox").fill("clinic-299")
        expect(page.locator("#empty-sites a")).to_have_count(1)
        expect(page.locator("#none")).to_be_hidden()
        page.get_by_role("link", name="clinic-299").click()
        expect(page.locator("#record dd")).to_contain_text([hours.zone, "13h", VALUES["name"]])
        page.screenshot(path=tmp_path / "empty.png", full_page=True)
        assert page.evaluate(OVERFLOW) <= 0

        shops.add_document(builders.site_record(2, site="clinic-299", values={"phone": "007"}))
        served.show(shops.state, shops.now)
        expect(page.locator("#record dd")).to_have_text(["007"])
        page.close()

        page = served.open("/sites/store-1", {"width": width, "height": 800})
        expect(page.locator("#record")).to_contain_text(VALUES["phone"])
        page.screenshot(path=tmp_path / "site.png", full_page=True)

        shops.add_document(builders.site_record(3, site="clinic-299", is_removed=True))
        served.show(shops.state, shops.now)
        page = served.open("/?q=clinic-299")
        expect(page.locator("#empty-sites")).to_be_hidden()
        assert served.session.wrong == []
