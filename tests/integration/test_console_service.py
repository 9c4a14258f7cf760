"""A support key and the console service: Chromium, the example's Caddy, a hub and a device.

The tests share one lab and run in order.
"""

import json
import os
import re
import shlex
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from string import Template

import msgspec
import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from edge.errors import EdgeError
from edge.remote import support
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.output.exits import ExitCode, exit_code_for
from edge.tools.ctl.remote import call_client
from node.remote.handlers import HANDLERS
from tests.support import browser, labs, programs
from tests.support.certificates import self_signed
from tests.support.console_actions import (
    act,
    add_operator,
    announce_updater,
    expect_state,
    reboot_from_console,
    start,
    started_at,
)
from tests.support.labs import PATIENCE, wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
EXAMPLE = Path(__file__).parents[2] / "docs/examples/console"
DASHBOARD, CONSOLE = "https://fleet.localhost:9443", "https://console.localhost:9443"
USERS = ("ada", "bob@example.org")
PASSWORD = "correct horse"
WEB = """
name = "web"

[values.site.lab]
greeting = "<b>hello</b>"

[workload.web]
image = "REGISTRY/web:1"
every = "*"
env = { GREETING = "@{greeting}" }
volumes = ["data:/data"]
stop_after = "1s"

[workload.nightly]
image = "REGISTRY/web:1"
entrypoint = ["echo", "42 sales"]
run = { at = "0 3 1 1 *" }

[workload.reset]
image = "REGISTRY/web:1"
entrypoint = ["true"]
run = { called = true }
"""
REPLICA = "web/web@n1"
JOB = "web/nightly.1"


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with labs.lab(tmp_path_factory.mktemp("support"), "--nodes", "1") as running:
        announce_updater(running)
        running.edgectl("deploy", running.manifest("web", WEB), "--yes")
        yield running


@pytest.fixture(scope="module")
def helpdesk(lab):
    return add_operator(lab, "helpdesk", "--support")


def unit_command(sockets):
    """Return the arguments in the example unit's ExecStart."""
    unit = (EXAMPLE / "tutti-console.service").read_text()
    (line,) = re.findall(r"^ExecStart=edgectl (.*)", unit, re.MULTILINE)
    line = Template(line).substitute(DASHBOARD_URL=DASHBOARD, CONSOLE_URL=CONSOLE)
    return shlex.split(line.replace("/run/tutti-console", str(sockets)))


def write_caddyfile(folder, sockets):
    """Give the example local names and a certificate, and turn off what needs a network."""
    digest = subprocess.check_output(("caddy", "hash-password", "--plaintext", PASSWORD), text=True)
    (folder / "users").write_text("".join(f"{user} {digest}" for user in USERS))
    chain, key = self_signed(folder, "localhost")
    text = (EXAMPLE / "Caddyfile").read_text()
    for old, new in {
        "/etc/caddy/tutti-users": str(folder / "users"),
        "/run/tutti-console": str(sockets),
        "fleet.example.org": DASHBOARD,
        "console.example.org": CONSOLE,
        "(tutti) {": f"(tutti) {{\nbind 127.0.0.1\ntls {chain} {key}",
    }.items():
        assert old in text
        text = text.replace(old, new)
    (folder / "Caddyfile").write_text(
        f"{{\nadmin off\nauto_https off\nocsp_stapling off\n}}\n{text}"
    )
    return folder / "Caddyfile"


@pytest.fixture(scope="module")
def pages(lab, helpdesk):
    """Return a page for each user, whose browser also claims to be somebody else."""
    prefix = browser.network_prefix(lab, "broker")
    sockets = lab.folder / "run"
    sockets.mkdir(mode=0o750)
    key = helpdesk.edgectl("key", "export").stdout.strip()
    service = {**lab.environment, "EDGE_OPERATOR_KEY": key, "EDGE_HOME": str(lab.folder / "state")}
    proxy = {**os.environ, "XDG_DATA_HOME": str(lab.folder), "XDG_CONFIG_HOME": str(lab.folder)}
    config = write_caddyfile(lab.folder, sockets)
    with ExitStack() as stack:
        for command, environment in (
            ((sys.executable, "-m", programs.EDGECTL, *unit_command(sockets)), service),
            (("caddy", "run", "--config", config), proxy),
        ):
            process = subprocess.Popen([*prefix, *command], env=environment)
            stack.enter_context(browser.terminating(stack.enter_context(process)))
        curl = (*prefix, "curl", "-kfs", "--noproxy", "*", "-u", f"ada:{PASSWORD}", DASHBOARD)
        wait(lambda: not subprocess.run(curl, capture_output=True, check=False).returncode, "Caddy")
        chromium = stack.enter_context(browser.started(lab.folder, prefix))
        result = {}
        for user in USERS:
            context = chromium.new_context(
                base_url=DASHBOARD,
                viewport=browser.DESK,
                ignore_https_errors=True,
                http_credentials={"username": user, "password": PASSWORD},
                extra_http_headers={"X-Forwarded-User": "mallory"},
            )
            context.set_default_timeout(PATIENCE * 1000)
            result[user] = context.new_page()
        yield result


def audit(lab, *options):
    lines = lab.edgectl("audit", "-o", "json", *options).stdout.splitlines()
    return [each for each in map(json.loads, lines) if each["type"] == "verified"]


def test_two_users_read_logs_and_restart_and_the_audit_log_names_each(lab, pages):
    for user, page in pages.items():
        lab.say("n1", "web", f"hello {user}")
        start(page, "/nodes/n1", f"Logs {REPLICA}")
        expect(page.get_by_role("log")).to_contain_text(f"hello {user}")
        assert page.url.startswith(CONSOLE)
        before = started_at(lab)
        act(page, "/deployments/web", f"Restart {REPLICA}")
        assert started_at(lab) != before
    calls = [(e["user"], e["action"], e["subject"]) for e in audit(lab, "--operator", "helpdesk")]
    assert calls == [(user, action, REPLICA) for user in USERS for action in ("log", "restart")]
    assert len(audit(lab, "--operator", "ada")) == 2


def test_the_log_has_a_filter_and_a_download(lab, pages, tmp_path):
    page = pages["ada"]
    lab.say("n1", "web", "ERROR <i>one</i>" + "\nfine" * 150)
    page.goto(f"/do?action=logs&target={REPLICA}")
    page.get_by_role("combobox").select_option("1000")
    page.locator("#submit").click()
    log = page.get_by_role("log")
    expect(log).to_contain_text("fine")
    page.get_by_role("searchbox").fill("error")
    lab.say("n1", "web", "fine again\nerror two")
    expect(log).to_contain_text("error two")
    with page.expect_download() as download:
        page.get_by_role("button", name="Download").click()
    lines = download.value.path().read_text().splitlines()
    assert lines == log.inner_text().splitlines()
    assert [line.split(maxsplit=1)[1] for line in lines] == ["ERROR <i>one</i>", "error two"]
    page.get_by_role("searchbox").fill("")
    expect(log).to_contain_text("fine again")
    for size in (browser.PHONE, browser.DESK):
        page.set_viewport_size(size)
        page.screenshot(path=tmp_path / f"{size['width']}.png")
        assert page.evaluate("document.documentElement.scrollWidth") == size["width"]
    result = Axe().run(page)
    assert not result.violations_count, result.generate_report()


def test_pages_show_values_and_only_the_buttons_of_a_support_key(pages, tmp_path):
    page = pages["ada"]
    page.goto("/sites/lab")
    expect(page.locator("#values")).to_contain_text("<b>hello</b>")
    expect(page.locator("#live .badge")).to_have_class("badge ok")  # Caddy does not buffer it
    page.screenshot(path=tmp_path / "site.png", full_page=True)
    page.goto("/deployments/web")
    buttons = {each.get_attribute("aria-label") for each in page.locator("a.do").all()}
    assert {each for each in buttons if "ogs " not in each} == {f"Restart {REPLICA}", f"Run {JOB}"}
    act(page, "/deployments/web", f"Run {JOB}")
    expect(page.get_by_role("log")).to_contain_text("42 sales")
    page.goto("/do?action=undo&target=web")
    expect_state(page, "failed")


def test_a_device_refuses_every_other_call_that_the_hub_relays(lab, helpdesk, monkeypatch):
    """The hub cannot read a call, so it relays all. Only edgectl's own check is turned off."""
    monkeypatch.setenv("EDGE_HOME", helpdesk.environment["EDGE_HOME"])
    monkeypatch.setattr(support, "request_problem", lambda *_: "")
    others = sorted(HANDLERS.keys() - {"log", "logs", "restart", "reboot", "run"})
    volume = {"deployment": "web", "volume": "data"}
    forbidden = [
        *((name, volume if "volume-" in name else {"slot": REPLICA}) for name in others),
        ("exec", {"slot": REPLICA, "command": ["id"]}),
        ("volumes", {}),
        ("restart", {"slot": REPLICA, "recreate": True}),
        ("reboot", {"id": "0123456789abcdef", "now": True}),
        ("run", {"slot": JOB, "has_message": True}),
        ("run", {"slot": JOB, "again": "nightly-1"}),
        ("run", {"slot": "web/reset.1"}),
    ]
    with open_fleet() as fleet:
        for name, body in forbidden:
            request = msgspec.Raw(msgspec.json.encode(body))
            with (
                pytest.raises(EdgeError, match=r"rejected: support key helpdesk") as refusal,
                call_client.open_call(fleet, "n1", name, request) as stream,
            ):
                stream.take()
            assert exit_code_for(refusal.value) == ExitCode.NOT_ALLOWED, name


def test_a_support_key_works_on_the_command_line_within_its_limits(lab, helpdesk):
    helpdesk.edgectl("context", "insecure-registry", lab.registry)
    for command in ("ps", "status", "logs web/web", "restart web/web", "run web/nightly --all"):
        helpdesk.edgectl(*command.split())
    for command in (
        f"deploy {lab.manifest('web', WEB.replace('hello', 'bye'))} --yes",
        "exec web/web -- id",
        f"cp web/web:/etc/passwd {lab.folder}/copy",
        "secret generate web/pw",
        "stop web",
        "node reboot n1 --now",
        "dashboard --phone",
    ):
        helpdesk.edgectl(*command.split(), code=ExitCode.NOT_ALLOWED)
    lab.edgectl(*unit_command(lab.folder), code=ExitCode.NOT_ALLOWED)


def test_a_user_reboots_a_device(lab, pages):
    reboot_from_console(lab, pages["ada"])
    assert audit(lab, "--operator", "ada")[-1]["action"] == "reboot"


def test_the_console_survives_a_root_rotation_and_ends_with_its_key(lab, pages):
    page = pages["ada"]
    lab.edgectl("root", "rotate", "--no-passphrase")
    wait(lambda: lab.edgectl("doctor", code=None).returncode == 0, "the device's new keys")
    act(page, "/deployments/web", f"Restart {REPLICA}")
    start(page, "/nodes/n1", f"Logs {REPLICA}")
    lab.say("n1", "web", "still here")
    expect(page.get_by_role("log")).to_contain_text("still here")
    lab.edgectl("operator", "remove", "helpdesk")
    expect(page.get_by_role("log")).to_contain_text("support key helpdesk")  # the refusal
    expect(page.locator("body")).to_have_attribute("data-state", "failed")
    assert page.goto("/").status != 200
    assert {each["user"] for each in audit(lab, "--operator", "helpdesk")} == {"", *USERS}
