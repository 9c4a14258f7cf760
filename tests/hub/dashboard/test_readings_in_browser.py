"""In Chromium, charts and events give each value its own time, and fit their screens."""

import csv
import re

import pytest
from playwright.sync_api import expect

from edge.api.hub import Event
from tests.support import cold_stores, corner_shops
from tests.support.browser import DESK
from tests.support.corner_shops import NOW, STORE, at
from tests.support.dashboard_server import fixture_dashboard

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]

DASH = "\N{EN DASH}"
TEMPERATURES = "/charts?metric=temp_c&range=1h"
METERS = "/charts?metric=energy_kwh_total"
SHARE_PAGE = "/site/store-1?range=1h"


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    with fixture_dashboard(tmp_path_factory.mktemp("dashboard")) as running:
        running.show(corner_shops.healthy_fleet(2).state, NOW)
        running.change_writer(cold_stores.store_readings)
        yield running


@pytest.fixture
def shops(served):
    fleet = corner_shops.healthy_fleet(2)
    served.show(fleet.state, NOW, alerts=cold_stores.ALERTS)
    return fleet


@pytest.fixture
def look(served, shops):
    pages = []

    def open_page(path, size=DESK, **options):
        pages.append(served.open(path, size, **options))
        return pages[-1]

    yield open_page
    for page in pages:
        page.context.close()
    assert served.session.wrong == []


def row(page, site, sensor, selector=".legend tbody tr"):
    return page.locator(selector).filter(has_text=re.compile(rf"{site}\s+{sensor}\b"))


def meter(page, site, sensor):
    return row(page, site, sensor, ".counter")


def position(page, time):
    plot = page.locator(".plot").first
    since, until = (int(plot.get_attribute(f"data-{e}")) for e in ("since", "until"))
    width = plot.evaluate("plot => plot.clientWidth")
    return {"x": width * (at(time) - since) / (until - since), "y": 60}


@pytest.mark.parametrize("lost", ["broker", "site"])
def test_no_value_is_current_while_readings_cannot_arrive(served, shops, look, lost):
    if lost == "broker":
        shops.state.broker_problem = "timed out"
    else:
        for device in STORE:
            shops.silence(f"store-1-{device}", at("14:13:50"))
    served.show(shops.state, NOW)
    page = look(TEMPERATURES)
    other = row(page, "store-2", "freezer-2").locator("td").first.inner_text()
    assert (other == DASH) == (lost == "broker")
    for path, time in ((TEMPERATURES, "14:13"), (SHARE_PAGE, "15:13")):
        page.goto(path)
        freezer = row(page, "store-1", "freezer-2")
        expect(freezer.locator("td").first).to_have_text(DASH)
        expect(freezer).to_contain_text(time)
        expect(row(page, "store-1", "freezer-1").locator(".status.warning")).to_be_visible()
    page.goto("/series?site=store-1&metric=temp_c")
    expect(page.locator("#rows tr.stale")).to_have_count(4)


def test_a_value_that_is_minutes_old_has_its_age(look):
    expect(row(look(TEMPERATURES), "store-1", "fridge-1")).to_contain_text("4 min")


def test_pointing_shows_no_value_from_before_a_sensors_first_reading_or_after_its_last(look):
    page = look(TEMPERATURES)
    for time, sensor, value in (
        ("13:56:30", "fridge-new", DASH),
        ("14:05:30", "fridge-new", "13.2 °C"),
        ("14:13:30", "fridge-1", DASH),
        ("14:06:30", "fridge-1", re.compile("°C")),  # its line is unbroken there
    ):
        page.hover(".plot", position=position(page, time))
        expect(row(page, "store-1", sensor).locator("td").first).to_have_text(value)


@pytest.mark.parametrize("path", [TEMPERATURES, SHARE_PAGE])
def test_a_value_beyond_its_limit_is_marked_before_its_alert(look, path):
    expect(row(look(path), "store-1", "fridge-new").locator(".status")).to_contain_text("8 °C")


def test_a_tap_on_an_update_describes_it(look):
    page = look(SHARE_PAGE, {"width": 360, "height": 700}, has_touch=True, is_mobile=True)
    page.locator("#chart-1 .update text").tap()
    assert "cold revision 3" in page.locator("#chart-1").inner_text().partition("Max")[2]


def test_meters_keep_their_names_whole_and_share_a_scale(look):
    page = look("/charts")
    for name in page.locator(".counter p :is(b, bdi)").all():
        assert name.evaluate("name => name.getClientRects().length") == 1
    assert len(set(page.locator(".counter .scale").all_inner_texts())) == 1


def test_a_silent_meter_names_the_time_in_its_own_zone(look):
    page = look(METERS)
    expect(meter(page, "store-1", "solar").locator(".status")).to_contain_text("12:59")
    expect(meter(page, "store-2", "boiler").locator(".status")).to_contain_text("06:59")


def test_meter_readings_have_all_their_digits(look):
    for path in (METERS, "/series"):
        page = look(path)
        expect(page.locator("#metrics")).to_contain_text("124,269.2 kWh")
        expect(page.locator("#metrics")).to_contain_text("10,375.25 kWh")


def test_a_days_total_can_be_read_without_pointing(look):
    text = meter(look(f"{METERS}&range=7d"), "store-1", "main").inner_text()
    assert re.search(r"16 Dec\s+96 kWh\n", text)


def test_the_open_hour_is_not_counted_as_a_whole_one(served, shops, look):
    served.show(shops.state, at("13:50"))
    expect(meter(look(METERS), "store-1", "main")).to_contain_text("92 kWh in 23 hours")


def test_bars_name_their_period_if_it_is_not_the_pages(look):
    expect(look(f"{METERS}&range=1h").locator("figcaption")).to_contain_text("24 hours")


def test_an_operator_downloads_the_readings_of_a_page(look):
    page = look("/sites/store-2?range=1h&series=fridge-new")
    with page.expect_download(timeout=10_000) as download:
        page.click("#csv", timeout=5000)
    lines = list(csv.DictReader(download.value.path().read_text().splitlines()))
    assert [(e["source"], e["last"]) for e in lines] == [("cold/mqtt~store-2", "13.2")] * 12


@pytest.mark.parametrize(("width", "height"), [(1280, 800), (1920, 1080)])
def test_the_wall_display_fits_with_two_alerts(served, look, width, height):
    shops = corner_shops.healthy_fleet(8)
    for device in STORE:
        shops.silence(f"store-2-{device}", at("14:13:50"))
    served.show(shops.state, NOW, alerts=cold_stores.ALERTS)
    page = look("/wall", {"width": width, "height": height})
    expect(page.locator(".legend tbody tr")).to_have_count(8)
    for part in page.locator(".chart, .attention-item, .sites li, footer").all():
        expect(part).to_be_in_viewport(ratio=0.99)


@pytest.mark.parametrize("font_size", [16, 24])
def test_the_share_page_does_not_scroll_sideways(look, font_size):
    page = look(SHARE_PAGE, {"width": 320, "height": 640})
    page.evaluate(f"document.documentElement.style.fontSize = '{font_size}px'")
    assert page.evaluate("document.documentElement.scrollWidth") <= 320


def test_a_late_event_is_at_its_own_time_and_hides_no_revision(served, shops, look):
    cold = {"deployment": "cold"}
    device = {
        "node": "store-1-gate",
        "site": "store-1",
        "subject": "store-1-gate cold/mqtt~store-1",
    }
    thaw = {"kind": "metric-limit", "text": "freezer-1 temp_c is above -5", **cold, **device}
    accepted = {"kind": "accepted", "subject": "deployment/cold", **cold}
    events = (
        Event(id=1, at=at("14:03"), kind="connected", subject="broker", text=""),
        Event(id=2, at=at("14:07"), happened_at=at("13:59"), **thaw),
        Event(id=3, at=at("14:07:10"), version=2, text="accepted revision 2", **accepted),
        Event(id=4, at=at("14:07:30"), version=3, text="accepted revision 3", **accepted),
    )
    served.show(shops.state, NOW, events=events)
    lines = ["14:07.*revision 3", "14:07.*revision 2", "14:03", "13:59.*freezer-1"]
    expect(look("/events").locator(".events > li")).to_have_text(list(map(re.compile, lines)))
