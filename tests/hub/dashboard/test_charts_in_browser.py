"""Charts and the table of series in Chromium, served by a real hub. Tests leave screenshots."""

import csv
import json
import math
import re
import time
from datetime import datetime
from zoneinfo import ZoneInfo

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from edge.telemetry.messages import BUFFERED_TOPIC_SUFFIX
from tests.support.browser import DESK, PHONE
from tests.support.chart_fleet import DAY, WINDOW, chart_fleet

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]

UTC_OFFSET = 19_800
NO_VALUES = ["\N{EN DASH}"] * 3
ROWS = ".legend tbody tr"
VALUES = ".legend tbody td"
NAMES = ".legend bdi"
IS_PAINTED = """dot => {
  const { x, y } = dot.getBoundingClientRect();
  return document.elementFromPoint(x - 2, y) === dot;
}"""


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    with chart_fleet(tmp_path_factory.mktemp("charts"), "IST-5:30") as running:
        running.add_cold_rooms()
        yield running


@pytest.fixture
def look(fleet, tmp_path):
    """Open pages, which must fit their window and log no errors."""
    pages = []

    def open_page(path, size=DESK, **options):
        pages.append(fleet.session.look(path, size, **options))
        return pages[-1]

    fleet.session.wrong.clear()
    yield open_page
    for number, page in enumerate(pages):
        page.screenshot(path=tmp_path / f"{number}.png", full_page=True)
        assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")
        page.context.close()
    assert fleet.session.wrong == []


def position(page, at):
    """Return the position of a time in the page's only chart."""
    since, until = (int(page.get_attribute(".plot", f"data-{e}")) for e in ("since", "until"))
    width = page.locator(".plot").evaluate("plot => plot.clientWidth")
    return {"x": width * (at - since) / (until - since), "y": 40}


def celsius(*values):
    return [f"{each} °C" for each in values]


def control_timers(page):
    page.clock.install()
    page.reload()


def test_no_data_and_then_one_point_without_a_reload(fleet, look):
    fleet.deploy("new")
    expect(look("/charts?deployment=new").locator("#metrics .empty")).to_be_visible()
    page = look("/charts?deployment=new", timezone_id="America/Lima")
    control_timers(page)
    fleet.send("new/mqtt~north", {"": {0: 21.5}})
    page.clock.fast_forward("01:00")
    expect(page.locator(VALUES)).to_have_text(celsius(21.5, 21, 22))
    assert page.locator(".ends").evaluate(IS_PAINTED)
    page.hover(".plot", position=position(page, fleet.newest))
    hub_time = time.strftime("%H:%M", time.gmtime(fleet.newest + UTC_OFFSET))
    expect(page.locator(".legend thead")).to_contain_text(hub_time)
    expect(page.locator(".period")).to_contain_text("UTC+05:30")


def test_time_range_works_without_scripts(look):
    page = look("/charts?deployment=cold", java_script_enabled=False)
    page.click("#range-7d")
    page.click("#earlier")
    expect(page.locator(".no-data")).to_be_visible()
    look(page.url)
    page.click("#later")
    expect(page.locator("#latest")).to_have_count(0)
    expect(page.locator("#range-7d")).to_have_attribute("aria-current", "true")
    expect(page.locator(".limit")).to_have_count(2)


def test_gap_breaks_the_line_and_has_no_values_for_mouse_or_finger(fleet, look):
    fleet.deploy("gaps")
    curve = {age: 3 if age < 100 else 6 for age in DAY if not 100 <= age < 160}
    fleet.send("gaps/mqtt~north", {"cellar": curve})
    desk = look("/charts?deployment=gaps")
    phone = look("/charts?deployment=gaps", PHONE, has_touch=True, is_mobile=True)
    assert desk.get_attribute(".plot .line", "d").count("M") == 2
    for page, point_at in ((desk, desk.hover), (phone, phone.tap)):
        for age, values in ((130, NO_VALUES), (200, celsius(6, 5.5, 6.5))):
            point_at(".plot", position=position(page, fleet.newest - age * WINDOW))
            expect(page.locator(VALUES)).to_have_text(values)
        point_at("h1")
        expect(page.locator(VALUES)).to_have_text(celsius(3, 2.5, 6.5))
    desk.press(".plot", "ArrowLeft")
    expect(desk.locator(VALUES)).to_have_text(celsius(3, 2.5, 3.5))


def test_100_sensors_are_paged_with_the_alert_first(fleet, look):
    fleet.deploy("many")
    levels = {f"freezer-{number}": -17 - number % 9 for number in range(1, 101)}
    levels["freezer-77"] = -3
    fleet.send("many/mqtt~south", {k: {2: v, 1: v - 1, 0: v} for k, v in levels.items()})
    fleet.wait_for_alert("many")
    look("/charts?deployment=many&range=1h", PHONE, color_scheme="dark")
    page = look("/charts?deployment=many&range=1h")
    names = page.locator(NAMES).all_inner_texts()
    for number in range(2, 14):
        page.click("#next-series-1")
        page.wait_for_url(f"**series_page={number}#chart-1")
        names += page.locator(NAMES).all_inner_texts()
    expect(page.locator("#next-series-1")).to_have_count(0)
    assert names == ["freezer-77", *(each for each in levels if each != "freezer-77")]
    page.fill("#series", "Freezer-10")
    page.press("#series", "Enter")
    expect(page.locator(NAMES)).to_have_text(["freezer-10", "freezer-100"])


def test_updates_keep_the_range_page_hover_and_typed_text(fleet, look):
    fleet.deploy("live")
    fleet.send("live/mqtt~north", {f"room-{n}": {5: 10, 4: 11} for n in range(9)})
    page = look("/charts?deployment=live&range=1h&series_page=2")
    control_timers(page)
    page.fill("#series", "unfinished")
    page.hover(".plot", position=position(page, fleet.newest - 4.5 * WINDOW))
    fleet.send("live/mqtt~north", {"room-8": {0: 30}})
    page.clock.fast_forward("01:00")
    expect(page.locator(".scale")).to_contain_text("30")
    expect(page.locator(NAMES)).to_have_text(["room-8"])
    expect(page.locator(VALUES)).to_have_text(celsius(10, 9.5, 10.5))
    expect(page.locator("#range-1h")).to_have_attribute("aria-current", "true")
    expect(page.locator("#series:focus")).to_have_value("unfinished")
    page.route(lambda url: url == page.url, lambda route: route.fulfill(body="an error page"))
    page.clock.fast_forward("01:00")
    expect(page.locator("#metrics.outdated .chart")).to_be_visible()


def test_markup_in_a_sensor_name_is_text(fleet, look):
    fleet.deploy("markup")
    names = ['"></svg><img src=x onerror=alert(1)>', "<!-- metrics -->{{ 1 }}", "=1+1", "W" * 64]
    fleet.send("markup/mqtt~north", {name: {0: len(name)} for name in names})
    page = look("/charts?deployment=markup", PHONE)
    expect(page.locator(NAMES)).to_have_text(names)
    page = look(page.url)
    page.fill("#series", names[0])
    page.press("#series", "Enter")
    expect(page.locator(NAMES)).to_have_text(names[:1])
    expect(page.locator("img")).to_have_count(0)


def test_device_page_has_its_sensors_and_its_own_metrics(fleet, look):
    for age in reversed(range(12)):
        values = {"cpu_percent": 20 + 9 * math.sin(age), "mem_used_bytes": 4e8, "temp_c": 50 - age}
        traffic = {"net_rx_bytes": 1e9 - age * 9e5, "net_tx_bytes": 1e9 - age**2 * 2e4}
        payload = json.dumps({"at": fleet.newest - age * WINDOW, **values, **traffic}).encode()
        device = fleet.devices.puppets["north-1"]
        fleet.devices.complete(device.tell(BUFFERED_TOPIC_SUFFIX, payload))
    fleet.send("other/mqtt~north", {"cellar": {0: 3}})  # its answer follows the messages above
    page = look("/nodes/north-1?series=cold&range=1h")
    expect(page.locator(".chart")).to_have_count(5)
    expect(page.locator("#chart-1").locator(ROWS)).to_have_count(3)


@pytest.mark.parametrize("theme", ["light", "dark"])
def test_site_page_and_wall_display(look, theme):
    look("/charts?deployment=cold&range=7d", PHONE, color_scheme=theme)
    site = look("/sites/south?series=cold", PHONE, color_scheme=theme)
    expect(site.locator(NAMES)).to_have_text(["freezer-1", "fridge-1"])
    wall = look("/wall", {"width": 1920, "height": 1080}, color_scheme=theme)
    expect(wall.locator(ROWS)).to_have_count(5)
    expect(wall.locator(".chart")).to_be_in_viewport(ratio=1)


@pytest.mark.parametrize("theme", ["light", "dark"])
def test_charts_are_accessible_on_a_narrow_phone(look, theme):
    page = look("/nodes/north-1", {"width": 320, "height": 640}, color_scheme=theme)
    result = Axe().run(page)
    assert not result.violations_count, result.generate_report()


def column(page, name):
    return page.locator(f"#rows td.{name}")


def test_the_table_is_sorted_and_searched_and_leads_to_a_chart(fleet, look):
    fleet.send("cold/mqtt~south", {"cellar": {100: 55}}, "humidity_percent")
    page = look("/deployments/cold")
    expect(page.locator(".chart")).to_have_count(0)
    page.click("#to-table")
    expect(page.locator("#menu [aria-current]")).to_have_attribute("href", "/series")
    expect(column(page, "site")).to_have_text(["north", "south", *["north"] * 2, *["south"] * 2])
    expect(page.locator("#rows tbody tr").first).to_have_class(" alerting")
    expect(page.locator(".stale .value")).to_have_text(["55 %"])
    page.click("#sort-value")
    page.wait_for_url("**sort=value")
    page.click("#sort-value")
    sensors = ["fridge-1", "fridge-1", "freezer-1", "freezer-2", "freezer-1", "cellar"]
    expect(column(page, "sensor")).to_have_text(sensors)
    page.wait_for_load_state()
    page.fill("[type=search]", "SOUTH temp")
    expect(column(page, "sensor")).to_have_text(["fridge-1", "freezer-1"])
    page.reload()
    expect(column(page, "sensor")).to_have_text(["fridge-1", "freezer-1"])
    value = column(page, "value").last.inner_text()
    page.click("#row-2")
    expect(page.locator(".legend tbody th")).to_contain_text(["south freezer-1"])
    expect(page.locator(VALUES).first).to_have_text(value)
    page.click("#without-site")
    expect(page.locator(".legend tbody th b")).to_have_text(["north", "south"])


@pytest.mark.parametrize("theme", ["light", "dark"])
def test_a_row_opens_its_chart_on_a_phone(look, theme):
    page = look("/series?deployment=cold", PHONE, color_scheme=theme, has_touch=True)
    result = Axe().run(page)
    assert not result.violations_count, result.generate_report()
    page.check("[value=warning]")
    expect(column(page, "sensor")).to_have_text(["freezer-1"])
    box = column(page, "value").bounding_box()
    page.touchscreen.tap(box["x"] + 5, box["y"] + 5)
    expect(page.locator(".legend .status.warning")).to_have_count(1)


def test_the_table_updates_itself(fleet, look):
    fleet.send("tank/mqtt~north", {"": {1: 40}}, "level_cm")
    page = look("/series?series=tank")
    control_timers(page)
    fleet.send("tank/mqtt~north", {"": {0: 41}}, "level_cm")
    page.clock.fast_forward("01:00")
    expect(column(page, "value")).to_have_text(["41 cm"])


def test_a_counter_has_bars_and_a_csv_in_the_sites_time_zone(fleet, look):
    fleet.hub.edgectl("site", "timezone", "north", "Asia/Tokyo")
    hours = (age for age in range(4 * 24) if not 30 < age < 55)
    curve = {age: 5000 - 2 * age for age in hours}
    fleet.send("meter/mqtt~north", {"main": curve}, "energy_kwh_total", window=3600)
    page = look("/charts?deployment=meter&range=7d")
    expect(page.locator(".period")).to_contain_text("Asia/Tokyo")
    expect(page.locator(".scale span").first).to_contain_text("kWh")
    with page.expect_download() as download:
        page.click("#totals-1")
    days = list(csv.DictReader(download.value.path().read_text().splitlines()))
    assert days[-1]["date"] == datetime.now(ZoneInfo("Asia/Tokyo")).date().isoformat()
    assert [len(days), days[0]["total"], days[-3]["total"]] == [7, "", "48"]
    for name, flag in (("measured", "false"), ("estimated", "true")):
        bars = page.get_attribute(f".plot .{name}", "d").count("M")
        assert bars == sum(bool(day["total"]) and day["estimated"] == flag for day in days)
    width = page.locator(".plot").evaluate("plot => plot.clientWidth")
    page.hover(".plot", position={"x": width * 4.5 / 7, "y": 40})
    expect(page.locator(".total")).to_contain_text("48 kWh, estimated")
    phone = look("/charts?deployment=meter", PHONE)
    assert phone.get_attribute(".plot .measured", "d").count("M") in {21, 22}
    result = Axe().run(phone)
    assert not result.violations_count, result.generate_report()
    phone.click("#range-400d")
    expect(phone.locator("#range-400d")).to_have_attribute("aria-current", "true")
    amounts = re.findall(r"([\d.]+) kWh", phone.locator(".days").inner_text())
    assert sum(map(float, amounts)) == pytest.approx(190, abs=0.01)


def test_a_focused_part_is_updated_once_it_is_idle(fleet, look):
    page = look("/")
    control_timers(page)
    link = page.locator("#deployments").get_by_role("link", name="cold", exact=True)
    link.focus()
    fleet.deploy("later")
    page.clock.fast_forward("00:15")
    expect(page.locator("#deployments")).to_contain_text("later", timeout=20_000)
    expect(link).to_be_focused()


def test_the_list_of_devices_replaces_the_map(look):
    page = look("/")
    expect(page.locator("#rows")).to_be_hidden()
    page.get_by_label("List", exact=True).check()
    expect(page.locator("#rows")).to_be_visible()
    expect(page.locator("#sites")).to_be_hidden()
