"""In Chromium, a page is "Live" only while its data is current."""

import re

import pytest
from playwright.sync_api import expect

from edge.api.hub import Event
from tests.support import corner_shops
from tests.support.corner_shops import NOW, at
from tests.support.dashboard_server import fixture_dashboard

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]

SUBJECT_PAGES = ("/sites/store-1", "/nodes/store-1-till-1", "/deployments/tills")
FLEET_PAGES = ("/", "/series", "/charts", "/events", "/enrol")
NOT_LIVE = re.compile(r"^not live")
LOSS = tuple(
    Event(at=at(time), kind=kind, subject="broker", text="")
    for time, kind in (
        ("9:00", "disconnected"),
        ("9:01", "connected"),
        ("14:02", "disconnected"),
        ("14:09", "disconnected"),
    )
)


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    with fixture_dashboard(tmp_path_factory.mktemp("dashboard")) as running:
        yield running


@pytest.fixture
def shops(served):
    fleet = corner_shops.healthy_fleet(2)
    served.show(fleet.state, NOW)
    return fleet


@pytest.fixture
def page(served, shops):
    opened = served.open("/")
    yield opened
    opened.context.close()


def lose_broker(served, shops):
    shops.state.broker_problem = "timed out"
    served.show(shops.state, NOW, events=LOSS)


def test_every_page_says_since_when_the_broker_is_lost(served, shops, page):
    lose_broker(served, shops)
    for path in (*SUBJECT_PAGES, *FLEET_PAGES):
        page.goto(path)
        expect(page.locator("#notices")).to_contain_text("14:02")
        expect(page.locator("#live span")).to_have_text("Not live")
        expect(page).to_have_title(NOT_LIVE)
        if path in SUBJECT_PAGES:
            expect(page.locator("h1")).to_contain_text("unknown")
    page.goto("/wall")
    expect(page.locator("#notices")).to_contain_text("14:02")


@pytest.mark.parametrize("path", ["/sites/store-1", "/charts"])
def test_an_open_page_follows_the_loss_and_the_return_of_the_broker(served, shops, page, path):
    page.goto(path)
    expect(page.locator("#live span")).to_have_text("Live")
    lose_broker(served, shops)
    expect(page.locator("#live span")).to_have_text("Not live")
    expect(page).to_have_title(NOT_LIVE)
    expect(page.locator("#band")).to_be_hidden()
    shops.state.broker_problem = ""
    served.show(shops.state, NOW)
    expect(page.locator("#live span")).to_have_text("Live")
    expect(page.locator("#notices")).to_be_hidden()
    expect(page).not_to_have_title(NOT_LIVE)


def test_a_sites_link_stops_its_clock_while_the_broker_is_lost(served, shops, page):
    page.clock.install()
    page.goto("/site/store-1")
    expect(page.locator("h1")).to_contain_text("is up")
    lose_broker(served, shops)
    page.clock.fast_forward("01:00")
    expect(page.locator("#as-of")).to_contain_text("14:02")
    expect(page.locator("#notices")).to_be_visible()
    expect(page.locator("h1")).to_contain_text("unknown")
    expect(page.locator("main")).not_to_contain_text("No active alerts")
    assert "is up" not in page.title()


def test_only_the_pages_of_a_lost_site_are_not_live(served, shops, page):
    for name in shops.sites["store-1"]:
        shops.silence(name, at("13:40"))
    served.show(shops.state, NOW)
    for path in ("/sites/store-1", "/nodes/store-1-till-1"):
        page.goto(path)
        expect(page.locator("#notices")).to_contain_text("13:40")
        expect(page.locator("#live span")).to_have_text("Not live")
    page.goto("/sites/store-2")
    expect(page.locator("#live span")).to_have_text("Live")


def test_a_connection_that_falls_silent_is_not_live(page):
    page.clock.install()
    page.reload()
    expect(page.locator("#live span")).to_have_text("Live")
    page.route("**/live/**", lambda _: None)  # the next request gets no answer
    page.clock.fast_forward("01:00")
    expect(page.locator("#band")).to_be_visible()
    expect(page.locator("#live span")).to_have_text("Not live")
    assert page.title().startswith("not live")


def test_more_tabs_than_connections_all_stay_up_to_date(served, shops, page):
    tabs = [page.context.new_page() for _ in range(7)]
    for tab in tabs:
        tab.goto("/enrol")
        expect(tab.locator("#live span")).to_have_text("Live")
    shops.queue("store-9-gate", "store-9")
    served.show(shops.state, NOW)
    for tab in tabs:
        expect(tab.locator("main")).to_contain_text("store-9-gate")
