"""Performs the console's actions on a lab, in a browser."""

import re
from dataclasses import replace

from playwright.sync_api import expect

from node.settings import Settings
from node.upgrade.exchange import Exchange
from node.upgrade.messages import Record
from tests.support.labs import wait


def start(page, path, link, typed=""):
    """Follow a dashboard page's link, and confirm the preview."""
    page.goto(path)
    page.get_by_role("link", name=link, exact=True).click()
    expect_state(page, "preview")
    if typed:
        page.get_by_role("textbox").fill(typed)
    page.locator("#submit").click()


def expect_state(page, state):
    body = page.locator("body")
    expect(body).to_have_attribute("data-state", re.compile("preview|done|failed|lost|stopped"))
    assert body.get_attribute("data-state") == state, body.inner_text()


def act(page, path, link, typed="", outcome="done"):
    start(page, path, link, typed)
    expect_state(page, outcome)


def started_at(lab):
    (container,) = lab.containers("n1", "web")
    return lab.run("n1", f"podman inspect -f '{{{{.State.StartedAt}}}}' {container}")


def add_operator(lab, name, *limits):
    operator = replace(lab, folder=lab.folder / name)
    operator.folder.mkdir()
    fleet = lab.rows("fleet", "show")
    context = ("--fleet", lab.name, "--hub", fleet["hub"], "--root", fleet["root"])
    operator.edgectl("context", "add", lab.name, *context)
    command = operator.edgectl("key", "make", "--name", name, "--no-passphrase").stdout
    lab.edgectl(*command.split()[1:], *limits, "--yes")
    return operator


def announce_updater(lab):
    """Stand in for n1's updater, which a lab lacks. n1 reports it when a replica next changes."""
    machine = lab.layout.machine("n1")
    exchange = Exchange(Settings(state=machine.state, run=machine.run / "node"))
    exchange.write_record(Record(system="package"))
    return exchange


def reboot_from_console(lab, page):
    exchange = announce_updater(lab)
    start(page, "/nodes/n1", "Reboot n1", "n1")
    request = wait(lambda: exchange.request_file.exists() and exchange.take_request(), "a request")
    exchange.write_record(Record(system="package", request=request.id))
    expect(page.get_by_role("log")).to_contain_text("rebooting")
    lab.lab("kill", "n1")
    lab.lab("boot", "n1")
    expect_state(page, "done")
