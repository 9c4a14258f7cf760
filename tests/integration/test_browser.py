"""The dashboard in a real browser; commands are copied from its pages, and typed.

One lab for the module; the tests tell one story, in order.
"""

import json
import re

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Page, expect

from tests.support import browser, hands, sites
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
STILL_GOING = 7
"""How `edgectl deploy` ends when it was not to wait any longer."""
SITE, NEWCOMER = "lab", "till-3"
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
        hands.end_daemon(lab, "n3")
        lab.edgectl("node", "revoke", "n3", "--yes")
        lab.edgectl("deploy", lab.manifest("prices", PRICES), "--yes")
        join = lab.folder / "join.toml"
        words = ("token", "create", "--site", SITE, "--approve")
        join.write_text(lab.edgectl(*words).stdout)
        with hands.hand(lab, "n3", NEWCOMER, join) as device:
            device.start()
            wait(lambda: device.state_at_hub() == "pending", "the device to wait")
            yield lab


@pytest.fixture(scope="module")
def visitor(fleet):
    """Who came by the link; at the end nothing was wrong."""
    with browser.visitor(fleet, "broker") as found:
        yield found
        assert found.wrong == []


def lost(lab: Lab) -> str:
    """Return the device that the hub calls dead."""
    (name,) = (e["name"] for e in lab.rows("get", "nodes") if e["state"] == "dead")
    return str(name)


def typed(lab: Lab, page: Page, label: str) -> None:
    """Copy a command from the page by its button, and type it as it stands."""
    button = page.locator(".command", has_text=label).get_by_role("button")
    button.click()
    expect(button).to_have_text("Copied")
    line = page.evaluate("navigator.clipboard.readText()")
    browser.type_in(lab, line)


def test_a_device_is_let_in_by_the_command_of_the_page(fleet, visitor):
    """Its digits are compared by the page, not by eye."""
    page = visitor.look("/")
    page.get_by_role("link", name="New devices 1").click()
    (device,) = (e["id"] for e in fleet.rows("get", "nodes") if e["name"] == NEWCOMER)
    page.get_by_label("Compare").fill(device)
    expect(page.get_by_text("Fingerprint matches")).to_be_visible()
    typed(fleet, page, "edgectl node approve")
    expect(page.get_by_role("heading", level=1)).to_have_text("No devices awaiting approval.")


def test_a_rollout_is_watched_and_steered_from_its_page(fleet, visitor):
    """Every word is signed outside the browser; the page shows what came of it."""
    fleet.edgectl("deploy", fleet.manifest("tills", TILLS), "--yes")
    page = visitor.look("/deployments/tills")
    headline = page.get_by_role("heading", level=1)
    expect(headline).to_have_text("tills 1 is fully deployed.")
    newer = TILLS.replace('"1" }', '"2" }')
    words = ("--yes", "--timeout", "1s")
    fleet.edgectl("deploy", fleet.manifest("tills", newer), *words, code=STILL_GOING)
    expect(headline).to_have_text("tills 2 is in wave 1 of 2.")
    expect(page.locator("#units")).to_contain_text("healthy on revision 2, still in")
    typed(fleet, page, "edgectl rollout pause tills")
    expect(headline).to_contain_text("tills 2 is paused.")
    page.get_by_text("Promote", exact=True).click()
    typed(fleet, page, "edgectl rollout promote tills")
    expect(headline).to_have_text("tills 2 is in wave 2 of 2.")


def test_a_loss_is_told_with_its_true_seconds(fleet, visitor):
    """Those of the device that took over: who looks sees them without a reload."""
    (holder,) = wait(lambda: sites.answering(fleet, MACHINES, PRICES_PORT), "prices to answer")
    others = [each for each in MACHINES if each != holder]
    wait(
        lambda: any("prices/prices.1" in sites.slots(fleet, each) for each in others),
        "a neighbour to know what may move",
    )
    page = visitor.look(f"/sites/{SITE}")
    fleet.lab("kill", holder)
    expect(page.locator("#loss h2")).to_have_text(f"Failover from {holder}")
    expect(page.get_by_role("heading", level=1)).to_contain_text(f"without {holder}")
    steps = page.locator("#loss .steps li")
    expect(steps.filter(has_text="prices.1 answers on")).to_be_visible()
    said = fleet.edgectl("events", "--since", "1h", "-o", "json").stdout
    told = [json.loads(line) for line in said.splitlines()]
    (served,) = (e for e in told if e["kind"] == "served" and e["peer"] == holder)
    assert 0 < served["dead_after"] < served["served_after"]
    expect(steps.filter(has_text=f"+{served['served_after']:.1f} s")).to_be_visible()
    deaths = [e for e in told if e["kind"] == "dead" and e["peer"] == holder]
    said = "|".join(re.escape(f"+{each['dead_after']:.1f} s") for each in deaths)
    expect(steps.filter(has_text=re.compile(said)).first).to_be_visible()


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
def test_every_page_is_for_everybody(fleet, visitor, size, theme):
    """Axe finds nothing, by day and by night."""
    page = visitor.look("/", size, color_scheme=theme, reduced_motion="reduce")
    reports = []
    for path in PAGES:
        page.goto(path)
        found = Axe().run(page)
        reports += [f"{path}: {found.generate_report()}"] * bool(found.violations_count)
    assert not reports, "\n".join(reports)


@pytest.mark.long
def test_nothing_needs_to_be_pushed_sideways(fleet, visitor):
    """On the narrowest phone; a table may move inside its frame."""
    page = visitor.look("/", {"width": 320, "height": 640})
    widths = {}
    for path in PAGES:
        page.goto(path)
        widths[path] = page.evaluate("document.documentElement.scrollWidth")
    assert widths == dict.fromkeys(PAGES, 320)


@pytest.mark.long
def test_a_page_is_read_by_keyboard(fleet, visitor):
    """The first Tab leads past the menu, the search has its own key."""
    page = visitor.look("/")
    page.keyboard.press("Tab")
    expect(page.get_by_role("link", name="Skip to content")).to_be_focused()
    page.keyboard.press("Enter")
    page.keyboard.press("Tab")
    assert page.evaluate("document.activeElement.closest('main') !== null")
    page.keyboard.press("Control+k")
    page.keyboard.type(NEWCOMER)
    expect(page.locator("#found")).to_have_text(re.compile("^1 of "))


def test_all_is_there_without_scripts(fleet, visitor):
    """A search is a form, a command is text, the wall loads itself anew."""
    page = visitor.look("/", java_script_enabled=False)
    page.get_by_role("searchbox").fill(NEWCOMER)
    page.get_by_role("button", name="Find").click()
    expect(page.locator("#found")).to_have_text(re.compile("^1 of "))
    page.goto("/deployments/tills")
    expect(page.get_by_text("edgectl rollout abort tills")).to_be_attached()
    page.goto("/wall")
    assert page.locator("noscript meta").get_attribute("http-equiv") == "refresh"


def test_the_wall_shows_who_is_lost(fleet, visitor):
    """And its clock moves: a screen that froze would look like a quiet fleet."""
    page = visitor.look("/wall")
    clock = page.locator("[data-clock]")
    shown = clock.inner_text()
    expect(page.locator("#attention")).to_contain_text(f"{lost(fleet)} is dead")
    expect(clock).not_to_have_text(shown)


@pytest.mark.long
def test_the_wall_is_followed_for_a_minute(fleet, visitor):
    """The lost device comes back meanwhile, and nobody touches the page."""
    page = visitor.look("/wall")
    clock, headline = page.locator("[data-clock]"), page.locator("#headline")
    expect(headline).to_contain_text(re.compile(r"^\d+ of \d+ replicas"))
    page.evaluate("window.isTheSame = true")
    fleet.lab("boot", lost(fleet))
    for _ in range(60):
        expect(clock).not_to_have_text(clock.inner_text())
    expect(headline).to_have_text("No replicas are down.")
    assert page.evaluate("window.isTheSame")
