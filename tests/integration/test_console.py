"""Each console action in Chromium, from its link in the dashboard to the audit log.

The tests share one lab and run in order.
"""

import json
import re
from contextlib import contextmanager

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from tests.support import browser, labs, manual_node
from tests.support.console_actions import (
    act,
    add_operator,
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
REPLICA = "web/web@n1"
JOB = "jobs/report.1"


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with labs.lab(tmp_path_factory.mktemp("console"), "--nodes", "2") as running:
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
