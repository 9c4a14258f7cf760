"""The dashboard in a real browser, including the commands that its pages offer.

The tests share one lab and run in order.
"""

import json
import re

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Page, expect

from edge.tools.lab import podman
from tests.support import browser, manual_node, sites
from tests.support.labs import Lab, wait

PRICES = """
name = "prices"

[workload.prices]
image = "REGISTRY/web:1"
ports = ["8081:80"]
replicas = 1
failover = "available"
"""
TILLS = """
name = "tills"

[workload.till]
image = "REGISTRY/web:1"
ports = ["8080:80"]
every = "*"
env = { ROUND = "1" }
health = { http = "http://:80/healthz", every = "1s" }

[rollout]
strategy = "canary"
waves = ["1", "100%"]
healthy_for = "5m"
"""
PRICES_PORT = 8081
EXIT_TIMEOUT = 7
SITE, NEW_DEVICE = "lab", "till-3"
MACHINES = ("n1", "n2", "n3")
PAGES = (
    "/",
    f"/sites/{SITE}",
    "/nodes/n1",
    "/deployments/tills",
    "/events?q=prices",
    "/enrol",
    "/wall",
)


@pytest.fixture(scope="module")
def fleet(lab_pool):
    """Two devices, and one that waits to be let in."""
    with lab_pool.lease(__file__, nodes=3) as lab:
        manual_node.end_daemon(lab, "n3")
        lab.edgectl("node", "revoke", "n3", "--yes")
        lab.edgectl("deploy", lab.manifest("prices", PRICES), "--yes")
        join = lab.folder / "join.toml"
        words = ("token", "create", "--site", SITE, "--approve")
        join.write_text(lab.edgectl(*words).stdout)
        hooks = str(podman.hooks_dir(lab.layout.machine("n3")))  # or the device is degraded
        with manual_node.manual_device(
            lab, "n3", NEW_DEVICE, join, EDGE_NODE_HOOKS=hooks
        ) as device:
            device.start()
            wait(lambda: device.state_at_hub() == "pending", "the device to wait")
            yield lab


@pytest.fixture(scope="module")
def visitor(fleet):
    """A browser logged in by link. Teardown checks that it saw no errors."""
    with browser.visitor(fleet, "broker") as visitor:
        yield visitor
        assert visitor.wrong == []


def dead_device(lab: Lab) -> str:
    """Return the device that the hub calls dead."""
    (name,) = (e["name"] for e in lab.rows("get", "nodes") if e["state"] == "dead")
    return str(name)


def run_copied_command(lab: Lab, page: Page, label: str) -> None:
    """Copy a command from the page by its button, and type it as it stands."""
    button = page.locator(".command", has_text=label).get_by_role("button")
    button.click()
    expect(button).to_have_text("Copied")
    line = page.evaluate("navigator.clipboard.readText()")
    browser.type_in(lab, line)


def test_approves_a_device_with_the_command_from_the_page(fleet, visitor):
    page = visitor.look("/")
    page.get_by_role("link", name="New devices 1").click()
    (device,) = (e["id"] for e in fleet.rows("get", "nodes") if e["name"] == NEW_DEVICE)
    page.get_by_label("Compare").fill(device)
    expect(page.get_by_text("Fingerprint matches")).to_be_visible()
    run_copied_command(fleet, page, "edgectl node approve")
    expect(page.get_by_role("heading", level=1)).to_have_text("No devices awaiting approval.")


def test_rollout_page_follows_pause_and_promote(fleet, visitor):
    """Commands are signed outside the browser; the page shows their effect."""
    fleet.edgectl("deploy", fleet.manifest("tills", TILLS), "--yes")
    page = visitor.look("/deployments/tills")
    headline = page.get_by_role("heading", level=1)
    expect(headline).to_have_text("Revision 1 of tills is deployed.")
    newer = TILLS.replace('"1" }', '"2" }')
    words = ("--yes", "--timeout", "1s")
    fleet.edgectl("deploy", fleet.manifest("tills", newer), *words, code=EXIT_TIMEOUT)
    expect(headline).to_have_text("Revision 2 of tills is in wave 1 of 2.")
    expect(page.locator("#units")).to_contain_text("healthy on revision 2, but the bake time")
    run_copied_command(fleet, page, "edgectl rollout pause tills")
    expect(headline).to_contain_text("Revision 2 of tills is paused.")
    page.locator("summary").get_by_text("Promote", exact=True).click()
    run_copied_command(fleet, page, "edgectl rollout promote tills")
    expect(headline).to_have_text("Revision 2 of tills is in wave 2 of 2.")


def test_site_page_shows_measured_failover_times_live(fleet, visitor):
    (holder,) = wait(lambda: sites.answering(fleet, MACHINES, PRICES_PORT), "prices to answer")
    others = [each for each in MACHINES if each != holder]
    wait(
        lambda: any("prices/prices.1" in sites.slots(fleet, each) for each in others),
        "a neighbour to receive the site plan",
    )
    page = visitor.look(f"/sites/{SITE}")
    fleet.lab("kill", holder)
    expect(page.locator("#loss h2")).to_have_text(f"Failover from {holder}")
    expect(page.get_by_role("heading", level=1)).to_contain_text(f"without {holder}")
    steps = page.locator("#loss .steps li")
    expect(steps.filter(has_text="prices.1 answers on")).to_be_visible()
    output = fleet.edgectl("events", "--since", "1h", "-o", "json").stdout
    events = [json.loads(line) for line in output.splitlines()]
    (served,) = (e for e in events if e["kind"] == "served" and e["deployment"] == "prices")
    assert served["peer"] == holder
    assert 0 < served["dead_after"] < served["served_after"]
    expect(steps.filter(has_text=f"+{served['served_after']:.1f} s")).to_be_visible()
    deaths = [e for e in events if e["kind"] == "dead" and e["peer"] == holder]
    output = "|".join(re.escape(f"+{each['dead_after']:.1f} s") for each in deaths)
    expect(steps.filter(has_text=re.compile(output)).first).to_be_visible()


@pytest.mark.long
@pytest.mark.parametrize(
    ("size", "theme"),
    [
        (browser.DESK, "light"),
        (browser.PHONE, "dark"),
        (browser.DESK, "dark"),
        (browser.PHONE, "light"),
    ],
    ids=("desk-light", "phone-dark", "desk-dark", "phone-light"),
)
def test_pages_have_no_accessibility_violations(fleet, visitor, size, theme):
    page = visitor.look("/", size, color_scheme=theme, reduced_motion="reduce")
    reports = []
    for path in PAGES:
        page.goto(path)
        result = Axe().run(page)
        reports += [f"{path}: {result.generate_report()}"] * bool(result.violations_count)
    assert not reports, "\n".join(reports)


@pytest.mark.long
def test_pages_fit_a_narrow_phone(fleet, visitor):
    """Tables may scroll inside their frames."""
    page = visitor.look("/", {"width": 320, "height": 640})
    widths = {}
    for path in PAGES:
        page.goto(path)
        widths[path] = page.evaluate("document.documentElement.scrollWidth")
    assert widths == dict.fromkeys(PAGES, 320)


@pytest.mark.long
def test_keyboard_skips_the_menu_and_opens_the_search(fleet, visitor):
    page = visitor.look("/")
    page.keyboard.press("Tab")
    expect(page.get_by_role("link", name="Skip to content")).to_be_focused()
    page.keyboard.press("Enter")
    page.keyboard.press("Tab")
    assert page.evaluate("document.activeElement.closest('main') !== null")
    page.keyboard.press("Control+k")
    page.keyboard.type(NEW_DEVICE)
    expect(page.locator("#found")).to_have_text(re.compile("^1 of "))


@pytest.mark.long
def test_pages_work_without_javascript(fleet, visitor):
    page = visitor.look("/", java_script_enabled=False)
    page.get_by_role("searchbox").fill(NEW_DEVICE)
    page.get_by_role("button", name="Find").click()
    expect(page.locator("#found")).to_have_text(re.compile("^1 of "))
    page.goto("/deployments/tills")
    expect(page.get_by_text("edgectl rollout abort tills")).to_be_attached()
    page.goto("/wall")
    assert page.locator("noscript meta").get_attribute("http-equiv") == "refresh"


def test_wall_shows_the_dead_device_and_a_running_clock(fleet, visitor):
    """Without the clock, a frozen screen would look like a healthy fleet."""
    page = visitor.look("/wall")
    clock = page.locator("[data-clock]")
    shown = clock.inner_text()
    expect(page.locator("#attention")).to_contain_text(f"{dead_device(fleet)} is dead")
    expect(clock).not_to_have_text(shown)


@pytest.mark.long
def test_wall_updates_for_a_minute_without_reloading(fleet, visitor):
    page = visitor.look("/wall")
    clock, headline = page.locator("[data-clock]"), page.locator("#headline")
    expect(headline).to_contain_text(re.compile(r"^\d+ of \d+ replicas"))
    page.evaluate("window.isTheSame = true")
    fleet.lab("boot", dead_device(fleet))
    for _ in range(60):
        expect(clock).not_to_have_text(clock.inner_text())
    expect(headline).to_have_text("No replicas are down.")
    expect(page).to_have_title(re.compile("^healthy"))
    fleet.edgectl("status")
    assert page.evaluate("window.isTheSame")
