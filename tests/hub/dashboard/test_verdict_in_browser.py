"""In Chromium, the pages describe what runs, and what keeps it from running."""

import re
from pathlib import Path

import pytest
from msgspec.structs import replace
from playwright.sync_api import expect

from edge.api.alerts import AlertRow
from edge.model import control_labels
from edge.tools.ctl.dashboard import console_server
from tests.support import builders, corner_shops, rollout_hub, troubled_fleets
from tests.support.builders import NOW, signed
from tests.support.dashboard_server import fixture_dashboard
from tests.support.fleets import received_report
from tests.support.health import N2, hub, hub_with_workload, kill_n1

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]

WEB = "/deployments/web"


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    with fixture_dashboard(tmp_path_factory.mktemp("dashboard")) as running:
        yield running


@pytest.fixture
def look(served):
    """Open a page of a hub's state; it must log no errors."""
    pages = []

    def open_page(state, path, width=1280, now=NOW, **extras):
        served.show(state, now, **extras)
        pages.append(served.open(path, {"width": width, "height": 800}))
        return pages[-1]

    served.session.wrong.clear()
    yield open_page
    for page in pages:
        page.context.close()
    assert served.session.wrong == []


def column(page, table, heading):
    """Return the texts in a table's column."""
    index = page.locator(f"{table} th").all_inner_texts().index(heading)
    cells = page.locator(f"{table} tbody td:nth-child({index + 1})")
    return [each.strip() for each in cells.all_inner_texts()]


def test_during_a_download_the_pages_name_the_revision_that_runs(look):
    page = look(troubled_fleets.downloading(), WEB)
    assert "downloading" in page.inner_text("h1")
    assert "runs revision 1" in page.inner_text("#rollout")
    assert column(page, "#replicas", "Revision") == ["1 (next: 2)"]
    assert "build 1" in page.inner_text("#revisions")
    assert "replaced" not in page.inner_text("#revisions")
    page.goto("/nodes/n1")
    assert column(page, "#replicas", "Revision") == ["1 (next: 2)"]
    page.goto("/?view=list")
    assert "web 1" in column(page, "#rows", "Runs")
    assert column(page, "#deployments", "Rollout") == ["downloading"]


def test_a_failing_revision_is_not_called_deployed(look):
    page = look(troubled_fleets.failing(), WEB)
    assert "failing on n1" in page.inner_text("h1")
    assert "deployed" not in page.inner_text("main")
    page.goto("/")
    assert column(page, "#deployments", "Rollout") == ["failing"]


def test_the_headline_names_the_workload_that_is_down_and_its_site(look):
    assert look(troubled_fleets.failing(), "/").inner_text("h1") == "web/web is down at home."


def test_a_rollout_that_a_failure_has_paused_offers_abort_first(look):
    page = look(troubled_fleets.paused_by_failure(), WEB)
    assert "failed on n1" in page.inner_text("h1")
    assert "3 replicas run revision 1" in page.inner_text("#rollout")
    assert column(page, "#replicas", "Revision") == ["1"] * 3
    assert page.locator("#commands .do").all_inner_texts() == ["Abort", "Resume"]
    assert "health checks" in page.locator("#commands details").last.text_content()
    assert "paused" in page.inner_text("#revisions li")


@pytest.mark.parametrize("path", ["/", "/sites/home", WEB])
def test_a_device_that_needs_approval_is_named_with_a_link(look, path):
    page = look(troubled_fleets.unapproved(), path)
    assert not re.search(r"is up|not running", page.inner_text("h1"))
    link = page.locator("#attention").get_by_role("link", name="n2 awaiting approval")
    assert link.count() == 1
    link.click()
    expect(page.get_by_role("link", name="Approve n2")).to_be_visible()


def test_a_dead_device_whose_replica_has_moved_needs_attention(look):
    state = hub_with_workload({})
    kill_n1(state, builders.status("web/web.1", term=2))
    page = look(state, "/")
    assert page.title().startswith("needs attention")
    assert "needs attention" in page.inner_text("h1")
    assert "web/web.1 moved to n2" in page.inner_text("#attention")
    assert "edgectl node replace n1" in page.inner_text("#attention")


def test_the_tab_is_not_healthy_after_a_failed_rollout(look):
    assert look(rollout_hub.rolled_back(), "/").title().startswith("needs attention")


def test_a_revision_that_was_undone_is_marked(look):
    labels = look(troubled_fleets.undone(), WEB).locator("#revisions li > span")
    assert labels.all_inner_texts() == ["deployed", "undone", "replaced"]


def test_an_aborted_revision_is_never_called_failed(look):
    site = troubled_fleets.aborting()
    assert "aborted" in look(site.state, WEB).inner_text("h1")
    site.run(1, rollout_hub.N1)
    site.decide()
    site.take(rollout_hub.version(3, fallback=1))
    site.decide()
    assert "aborted" in look(site.state, WEB).locator("#revisions li").nth(1).inner_text()


def test_a_stopped_deployment_is_called_stopped(look):
    web = builders.workload()
    saved = control_labels.ReplicaSettings(replicas=1)
    stopped = control_labels.write_settings(
        replace(web, replicas=0), control_labels.STOPPED_LABEL, saved
    )
    revisions = (builders.deployment(), builders.deployment(version=2, workloads=(stopped,)))
    page = look(hub(*map(signed, revisions)), WEB)
    assert page.inner_text("h1") == "web is stopped."
    assert not re.search(r"healthy|deployed|tutti\.stopped", page.inner_text("main"))


@pytest.mark.parametrize(("name", "label"), [("web", "Recovered"), ("flood", "Deleted")])
def test_the_alert_of_a_deleted_deployment_is_not_called_recovered(look, name, label):
    alert = AlertRow(
        id="a",
        kind="workload-down",
        text=f"{name}/web has no healthy replica",
        began_at=NOW,
        subjects=(f"{name}/web",),
        is_resolving=True,
    )
    page = look(hub_with_workload({}), "/", alerts=(alert,))
    assert f"{label}: {name}/web" in page.inner_text("#attention")


def test_a_fork_is_red_and_names_its_site(look):
    page = look(troubled_fleets.forked(), "/")
    item = page.locator(".attention-item", has_text="diverged").first
    assert item.locator(".badge").get_attribute("class") == "badge down"
    assert "at home" in item.inner_text()
    assert page.get_attribute(".sites a", "class") == "tint-down"


def test_only_the_web_port_is_a_link(look):
    page = look(troubled_fleets.updated(), WEB)
    assert page.locator("#replicas a[target]").all_inner_texts() == ["192.0.2.1:8080"]


@pytest.mark.parametrize("path", [WEB, "/nodes/n1"])
def test_a_replicas_buttons_are_in_view_on_a_phone(look, path):
    page = look(troubled_fleets.updated(), path, width=360)
    box = page.get_by_role("link", name="Restart web/web.1").bounding_box()
    assert box["x"] + box["width"] <= 360


def test_the_menu_entry_rollouts_lists_all_deployments(look):
    page = look(corner_shops.healthy_fleet(1).state, "/", now=corner_shops.NOW)
    page.click("#menu >> text=Rollouts")
    page.wait_for_url("**/deployments**")
    assert set(page.locator("td b").all_inner_texts()) >= corner_shops.VERSIONS.keys()


def test_a_note_follows_its_own_revision(look):
    documents = (troubled_fleets.revision(number, every="*") for number in (1, 2))
    state = hub(*documents, replicas=(builders.status("web/web@n1", 1),))
    state.reports[N2.id] = received_report(N2, replicas=(builders.status("web/web@n2", 2),))
    assert "revision 1 build 1, and partly revision 2" in look(state, "/").inner_text(".running")


def test_the_failover_timeline_names_the_deployments(look):
    shops = corner_shops.faulty_fleet()
    page = look(shops.state, "/sites/store-7", now=shops.now, events=shops.events)
    assert "payments/queue.7" in page.inner_text("#loss")
    assert "payments" in page.text_content(".mesh")


def test_a_browser_with_only_the_dashboards_link_is_sent_to_the_consoles(served):
    static = Path(console_server.__file__).with_name("static")
    with served.session.browser.new_page() as page:
        page.route("**/*", lambda route: route.fulfill(status=403))
        page.route("**/console.js", lambda route: route.fulfill(path=static / "console.js"))
        page.route("**/do?*", lambda route: route.fulfill(path=static / "console.html"))
        page.goto(f"{served.session.address}/do?action=logs&target=web")
        expect(page.locator("#status")).to_contain_text("console link")
