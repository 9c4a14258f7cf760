"""Each console action in Chromium, from its link in the dashboard to the audit log.

The tests share one lab and run in order.
"""

import json
import re
import subprocess
import sys
from contextlib import contextmanager

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from tests.support import browser, labs, manual_node, programs
from tests.support.console_actions import (
    act,
    add_operator,
    announce_updater,
    expect_state,
    reboot_from_console,
    start,
    started_at,
)
from tests.support.labs import wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
WEB = """
name = "web"

[workload.web]
image = "REGISTRY/web:1"
ports = ["8080:80"]
every = "*"
env = { ROUND = "1" }
stop_after = "1s"
health = { http = "http://:80/healthz", every = "1s" }

[rollout]
strategy = "canary"
waves = ["1", "100%"]
healthy_for = "5m"
"""
JOBS = """
name = "jobs"

[workload.report]
image = "REGISTRY/web:1"
entrypoint = ["sh", "-c"]
command = ["echo 42 sales; exit 0"]
secrets = { token = "/run/secrets/token" }
run = { called = true }
"""
FLOOD = """
name = "flood"

[workload.main]
image = "REGISTRY/web:1"
entrypoint = ["sh", "-c"]
command = ['''
    echo burst 0; until [ -e /tmp/go ]; do sleep 0.2; done
    seq 1 100000 | sed 's/^/burst /'; echo end; sleep 9999''']
log = { size = "64KiB" }
stop_after = "1s"
"""
PLAIN = """
name = "plain"

[workload.main]
image = "REGISTRY/web:1"
entrypoint = ["sh", "-c"]
command = ["sleep 9999"]
replicas = 2
env = { ROUND = "1" }
stop_after = "1s"
"""
PAUSING = """
[rollout]
strategy = "canary"
waves = ["1", "100%"]
healthy_for = "10s"
on_failure = "pause"
"""
REPLICA = "web/web@n1"
JOB = "jobs/report.1"


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with labs.lab(tmp_path_factory.mktemp("console"), "--nodes", "2") as running:
        announce_updater(running)
        running.edgectl("secret", "set", "jobs/token", "--from-file", "-", given="first")
        running.edgectl("deploy", running.manifest("web", WEB), "--yes")
        running.edgectl("deploy", running.manifest("jobs", JOBS), "--yes")
        yield running


@pytest.fixture(scope="module")
def chromium(lab):
    with browser.started(lab.folder, browser.network_prefix(lab, "broker")) as started:
        yield started


@contextmanager
def logged_in(chromium, lab, operator):
    prefix = browser.network_prefix(lab, "broker")
    with browser.open_console(chromium, operator.environment, prefix) as page:
        yield page


@pytest.fixture(scope="module")
def page(chromium, lab):
    with logged_in(chromium, lab, lab) as opened:
        yield opened


def last_audit_entry(lab, skip=0):
    entry = json.loads(lab.edgectl("audit", "-o", "json").stdout.splitlines()[-1 - skip])
    assert entry["type"] == "verified"
    return entry["action"], entry["subject"]


def test_a_published_port_is_a_link(lab, page):
    page.goto("/nodes/n1")
    link = page.get_by_role("link", name=":8080")
    expect(link).to_have_attribute("href", f"http://{lab.address('n1')}:8080/")
    assert lab.fetch("n1")


@pytest.mark.parametrize(
    ("path", "link"),
    [
        ("/nodes/n1", f"Logs {REPLICA}"),
        ("/nodes/n1", "All logs n1"),
        ("/deployments/web", "All logs web"),
    ],
)
def test_follows_logs(lab, page, path, link):
    lab.say("n1", "web", f"before {link}")
    start(page, path, link)
    expect(page.get_by_role("log")).to_contain_text(f"before {link}")
    lab.say("n1", "web", f"<b>after</b> {link}")
    expect(page.get_by_role("log")).to_contain_text(f"<b>after</b> {link}")
    page.get_by_role("button", name="Stop").click()
    expect_state(page, "stopped")
    assert last_audit_entry(lab)[0] == ("logs" if link == "All logs n1" else "log")


def count_marked_gaps(text):
    """Assert that a mark stands wherever a numbered line is missing; return how often."""
    gaps = 0
    expected = None
    for line in text.splitlines():
        if "missing here" in line:
            gaps += 1
            expected = None
        elif match := re.search(r"burst (\d+)$", line):
            assert expected in {None, int(match[1])}, f"no mark before {line!r}"
            expected = int(match[1]) + 1
    return gaps


def download_log(page):
    with page.expect_download() as download:
        page.get_by_role("button", name="Download").click()
    return download.value.path().read_text()


def test_marks_the_lines_that_a_burst_has_lost(lab, page):
    lab.edgectl("deploy", lab.manifest("flood", FLOOD), "--yes")
    start(page, "/deployments/flood", "All logs flood")
    expect(page.get_by_role("log")).to_contain_text("burst 0")
    command = [sys.executable, "-m", programs.EDGECTL, "logs", "flood", "--follow"]
    streams = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    following = subprocess.Popen(command, env=lab.environment, text=True, **streams)
    with following, browser.terminating(following):
        first = following.stdout.readline()
        lab.edgectl("exec", "flood", "--", "touch", "/tmp/go")
        assert count_marked_gaps(first + "".join(iter(following.stdout.readline, "end\n")))
    expect(page.get_by_role("log")).to_contain_text("burst 100000")
    assert count_marked_gaps(download_log(page))
    page.locator("#filter").fill("burst")
    assert count_marked_gaps(download_log(page))
    page.get_by_role("button", name="Stop").click()


def test_marks_the_lines_that_the_page_has_dropped(lab, page):
    wide = FLOOD.replace("64KiB", "32MiB").replace("100000", "3000")
    wide = wide.replace("s/^/", f"s/^/{'x' * 1000}")
    lab.edgectl("deploy", lab.manifest("flood", wide), "--yes")
    start(page, "/deployments/flood", "All logs flood")
    expect(page.get_by_role("log")).to_contain_text("burst 0")
    lab.edgectl("exec", "flood", "--", "touch", "/tmp/go")
    expect(page.get_by_role("log")).to_contain_text(re.compile(r"burst 3000\s.* end"))
    mark, *lines = download_log(page).splitlines()
    assert int(re.search(r"\d+", mark)[0]) + len(lines) == len(range(3001)) + len(["end"])
    expect(page.get_by_role("log")).to_contain_text(mark)
    page.get_by_role("button", name="Stop").click()
    lab.edgectl("delete", "flood", "--yes")


def test_restarts_a_replica(lab, page):
    before = started_at(lab)
    act(page, "/deployments/web", f"Restart {REPLICA}")
    assert started_at(lab) != before
    assert last_audit_entry(lab) == ("restart", REPLICA)


def test_runs_a_job_and_reports_its_failure(lab, page):
    act(page, "/deployments/jobs", f"Run {JOB}")
    expect(page.get_by_role("log")).to_contain_text("42 sales")
    assert last_audit_entry(lab) == ("run", JOB)
    lab.edgectl("deploy", lab.manifest("jobs", JOBS.replace("exit 0", "exit 3")), "--yes")
    act(page, "/deployments/jobs", f"Run {JOB}", outcome="failed")


def test_undoes_a_revision(lab, page):
    act(page, "/deployments/jobs", "Undo jobs", "job", outcome="preview")
    act(page, "/deployments/jobs", "Undo jobs", "jobs")
    assert last_audit_entry(lab) == ("deployment", "deployment/jobs")
    lab.edgectl("run", "jobs")


def open_preview(page, path, link):
    page.goto(path)
    page.get_by_role("link", name=link, exact=True).click()
    expect_state(page, "preview")
    return page.inner_text("main")


def test_a_second_undo_warns_that_it_deploys_the_undone_revision(lab, page):
    for number in (1, 2):
        manifest = PLAIN.replace('"1" }', f'"{number}" }}')
        lab.edgectl("deploy", lab.manifest("plain", manifest), "--yes")
    assert "undone" not in open_preview(page, "/deployments/plain", "Undo plain")
    act(page, "/deployments/plain", "Undo plain", "plain")
    assert "undone revision 2" in open_preview(page, "/deployments/plain", "Undo plain")
    lab.edgectl("delete", "plain", "--yes")


def test_the_preview_of_abort_counts_no_replica_that_has_gone_back(lab, page):
    lab.edgectl("deploy", lab.manifest("plain", PLAIN + PAUSING), "--yes")
    crashing = PLAIN.replace("sleep 9999", "exit 1") + PAUSING
    lab.edgectl("deploy", lab.manifest("plain", crashing), "--yes", code=6)

    def is_back():
        rows = lab.rows("ps", "plain")
        return all(e["healthy"] for e in rows) and len({e["revision"] for e in rows}) == 1

    wait(is_back, "the canary to go back")
    assert "0 of 2 replicas" in open_preview(page, "/deployments/plain", "Abort plain")
    lab.edgectl("delete", "plain", "--yes")


def test_pages_are_accessible_and_fit_a_phone(page):
    for path in ("/nodes/n1", "/deployments/web", "/events", "/do?action=undo&target=jobs"):
        page.set_viewport_size({"width": 320, "height": 640})
        page.goto(path)
        if path.startswith("/do"):
            expect(page.locator("#submit")).to_be_enabled()
        width = page.evaluate("document.documentElement.scrollWidth")
        page.set_viewport_size(browser.DESK)
        result = Axe().run(page)
        assert (width, result.violations_count) == (320, 0), (path, result.generate_report())


def test_controls_a_rollout(lab, page):
    newer = lab.manifest("web", WEB.replace('"1" }', '"2" }'))
    lab.edgectl("deploy", newer, "--yes", "--timeout", "1s", code=7)
    for link, phase, wave in (
        ("Pause", "paused", 1),
        ("Resume", "rolling", 1),
        ("Promote", "rolling", 2),
    ):
        act(page, "/deployments/web", f"{link} web")
        wait(lambda state=(phase, wave): rollout_state(lab) == state, f"the effect of {link}")


def rollout_state(lab):
    status = lab.rows("rollout", "status", "web")
    return status["phase"], status["wave"]


def test_scoped_operator_acts_only_within_the_scope(chromium, lab):
    anna = add_operator(lab, "anna", "--scope", "north")
    own = re.sub("secrets.*", "", JOBS).replace('"jobs"', '"own"')
    lab.edgectl("deploy", lab.manifest("own", own), "--scope", "north", "--yes")
    with logged_in(chromium, lab, anna) as page:
        act(page, "/deployments/own", "Run own/report.1")
        assert "own/report.1" in lab.edgectl("audit", "--operator", "anna").stdout
        for action, target in (
            ("logs", REPLICA),
            ("restart", REPLICA),
            ("run", JOB),
            ("abort", "web"),
            ("undo", "jobs"),
            ("reboot", "n1"),
        ):
            page.goto(f"/do?action={action}&target={target}")
            page.wait_for_selector("[data-state=preview], [data-state=failed]")
            if page.get_by_role("textbox").is_visible():
                page.get_by_role("textbox").fill(target)
            if page.locator("#submit").is_visible():
                page.locator("#submit").click()
            expect_state(page, "failed")
            assert re.search("scope|host access", page.locator("main").inner_text())
    assert rollout_state(lab) == ("rolling", 2)


def test_read_only_operator_gets_no_preview(chromium, lab):
    with logged_in(chromium, lab, add_operator(lab, "rita", "--read-only")) as page:
        for action in ("logs", "abort"):
            page.goto(f"/do?action={action}&target=web")
            expect_state(page, "failed")
            expect(page.get_by_role("status")).to_contain_text("rita")


def test_aborts_a_rollout(lab, page):
    act(page, "/deployments/web", "Abort web")
    wait(lambda: rollout_state(lab)[0] == "aborted", "the rollback")
    audit = lab.edgectl("audit", "--deployment", "web").stdout
    assert audit.count("control/web") == len(("pause", "resume", "promote", "abort"))


def test_reboots_a_device(lab, page):
    reboot_from_console(lab, page)
    assert lab.fetch("n1")
    assert last_audit_entry(lab) == ("reboot", "")


def test_offers_no_reboot_without_an_updater(lab, page):
    before = last_audit_entry(lab)
    page.goto("/nodes/n1")
    address = page.get_by_role("link", name="Reboot n1").get_attribute("href")
    page.goto("/nodes/n2")
    expect(page.get_by_role("link", name="Reboot n2")).to_have_count(0)
    page.goto(address.replace("target=n1", "target=n2"))
    expect_state(page, "failed")
    assert last_audit_entry(lab) == before


def test_a_refused_reboot_is_in_the_events_and_the_audit_log(lab):
    lab.edgectl("node", "reboot", "n2", code=1)
    assert last_audit_entry(lab) == ("reboot-refused", "")
    wait(lambda: "updater" in lab.edgectl("events").stdout, "the event")


def test_approves_a_device(lab, page):
    manual_node.end_daemon(lab, "n2")
    lab.edgectl("node", "revoke", "n2", "--yes")
    join = lab.folder / "join.toml"
    join.write_text(lab.edgectl("token", "create", "--site", "lab", "--approve").stdout)
    with manual_node.manual_device(lab, "n2", "till", join) as device:
        device.start()
        wait(lambda: device.state_at_hub() == "pending", "the device to wait")
        (identity,) = (e["id"] for e in lab.rows("get", "nodes") if e["name"] == "till")
        act(page, "/enrol", "Approve till", identity)
        wait(lambda: device.state_at_hub() != "pending", "the approval")
    assert last_audit_entry(lab, skip=1) == ("node", f"node/{identity}")
    assert last_audit_entry(lab) == ("secret", "secret/jobs/token")
