"""`edgectl audit` in a lab. The tests share the lab and run in order."""

import json
import sqlite3
from contextlib import closing
from dataclasses import replace

import pytest

from edge import envelope
from tests.support import labs, remote_access

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
WEB = """
name = "web"

[workload.web]
image = "REGISTRY/web:1"
secrets = { token = "/run/secrets/token" }
user = "0"
volumes = ["data:/data"]
"""
ARGUMENT = "private-argument"


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with labs.lab(tmp_path_factory.mktemp("audit"), "--nodes", "1") as running:
        running.edgectl("secret", "set", "web/token", "--from-file", "-", given="first")
        running.edgectl("deploy", running.manifest("web", WEB), "--yes")
        yield running


def audit(lab, *options, code=0):
    lines = lab.edgectl("audit", *options, "-o", "json", code=code).stdout.splitlines()
    return [json.loads(each) for each in lines]


def execute_sql(lab, statement):
    with closing(sqlite3.connect(lab.layout.hub.state / "hub.db", timeout=30)) as raw, raw:
        return raw.execute(statement).fetchall()


def test_remote_calls_are_listed_without_their_arguments(lab):
    file = lab.folder / "file"
    file.write_text("content")
    lab.edgectl("exec", "web", "--", "echo", ARGUMENT)
    lab.edgectl("cp", str(file), f"web:/data/{ARGUMENT}")
    lab.edgectl("cp", f"web:/data/{ARGUMENT}", str(file))
    with remote_access.forwarded(lab, "web", "0:80") as url:
        remote_access.fetch(url)
    lab.edgectl("logs", "web")
    lab.edgectl("node", "reboot", "n1", code=1)  # a lab's device has no updater
    calls = [(e["type"], e["action"], e["subject"], e["node"]) for e in audit(lab)[-7:]]
    actions = ("exec", "copy-in", "copy-out", "port-forward", "log")
    expected = [("verified", each, "web/web.1", "n1") for each in actions]
    assert calls == [*expected, *(("verified", e, "", "n1") for e in ("reboot", "reboot-refused"))]
    for (data,) in execute_sql(lab, "SELECT envelope FROM audit"):
        assert ARGUMENT.encode() not in envelope.decode(data.encode()).body


def test_a_rotated_secret_is_listed_without_its_value(lab):
    lab.edgectl("secret", "set", "web/token", "--from-file", "-", given="second")
    entries = [each for each in audit(lab) if each["subject"] == "secret/web/token"]
    assert {(e["type"], e["revision"]) for e in entries} == {("verified", 1), ("verified", 2)}
    for (data,) in execute_sql(lab, "SELECT envelope FROM audit"):
        assert "box" not in json.loads(envelope.decode(data.encode()).body)


def test_a_removed_operator_stays_in_the_log(lab):
    anna, fleet = replace(lab, folder=lab.folder / "anna"), lab.rows("fleet", "show")
    anna.folder.mkdir()
    context = ("--fleet", lab.name, "--hub", fleet["hub"], "--root", fleet["root"])
    anna.edgectl("context", "add", lab.name, *context)
    command = anna.edgectl("key", "make", "--name", "anna", "--no-passphrase").stdout
    lab.edgectl(*command.split()[1:], "--yes")
    anna.edgectl("exec", "web", "--", "true")
    anna.edgectl("delete", "web", "--yes")
    lab.edgectl("operator", "remove", "anna")
    entries = audit(lab, "--operator", "anna")
    assert [each["action"] for each in entries] == ["exec", "tombstone"]
    assert all(each["signers"][0]["removed"] for each in entries)
    anna.edgectl("audit", code=4)


def test_filters_by_deployment_and_time(lab):
    everything = audit(lab)
    assert {each["type"] for each in everything} == {"verified"}
    assert audit(lab, "--deployment", "web") == [e for e in everything if e["deployment"] == "web"]
    assert audit(lab, "--since", "1d", "--until", "2999-01-01T00:00+02:00") == everything
    assert audit(lab, "--until", "1d") == audit(lab, "--since", "2999-01-01") == []
    lab.edgectl("audit", "--since", "yesterday", code=2)
    lab.edgectl("audit", "--since", "1d", "--until", "2d", code=2)


def test_withheld_and_damaged_entries_are_shown(lab):
    execute_sql(lab, "DELETE FROM audit WHERE stream = 'deployment/web' AND version = 1")
    gap = {"type": "gap", "subject": "deployment/web", "deployment": "web", "first": 1, "last": 1}
    assert audit(lab)[-1] == gap
    execute_sql(lab, "UPDATE audit SET envelope = replace(envelope, '.v1+', '.v2+') WHERE id = 1")
    entries = audit(lab, code=1)
    assert entries[0]["type"] == "invalid"
    assert len(lab.edgectl("audit", code=1).stdout.splitlines()) == 1 + len(entries)
