"""A running lab gains a device and a client, and a device is wiped."""

from pathlib import Path

import pytest

from tests.support import labs
from tests.support.labs import wait

pytestmark = pytest.mark.long

WEB = """
name = "web"
[workload.web]
image = "REGISTRY/web:1"
every = "*"
ports = ["8080:80"]
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with labs.lab(tmp_path_factory.mktemp("changes"), "--nodes", "1") as lab:
        lab.edgectl("deploy", lab.manifest("web", WEB), "--yes")
        yield lab
    assert not list(Path("/run/netns").glob(f"{lab.name}-*"))


def devices(lab):
    return {row["name"]: row for row in lab.rows("get", "nodes")}


def client_reaches(lab, node):
    return bool(lab.run("c1", f"curl --noproxy '*' -sf -m 2 {lab.address(node)}:8080 || true"))


def test_a_client_is_on_the_lan_but_not_in_the_fleet(lab):
    assert lab.lab("add", "--client").split() == ["c1"]
    assert client_reaches(lab, "n1")
    assert set(devices(lab)) == {"n1"}
    lab.lab("partition", "c1", "n1")
    assert not client_reaches(lab, "n1")
    lab.lab("heal")


def test_a_device_at_a_new_site_runs_the_workload(lab):
    assert lab.lab("add", "--site", "annex").split() == ["n2"]
    assert devices(lab)["n2"]["site"] == "annex"
    wait(lambda: client_reaches(lab, "n2"), "the new device to serve the client")


def test_a_wiped_device_returns_with_new_keys_and_without_its_data(lab):
    lab.run("n2", "podman volume create orders")
    before = devices(lab)["n2"]
    lab.lab("wipe", "n2")
    after = devices(lab)["n2"]
    assert (after["state"], after["site"]) == ("ready", "annex")
    assert after["id"] != before["id"]
    assert "orders" not in lab.run("n2", "podman volume ls -q")
    wait(lambda: client_reaches(lab, "n2"), "the wiped device to serve the client")


@pytest.mark.parametrize(
    "command",
    ["add", "add --site A/B", "add --client --site typo", "add --site annex", "wipe n1", "wipe c1"],
)
def test_bad_input_or_a_missing_hub_changes_nothing(lab, command):
    before = lab.layout
    lab.lab("kill", "hub")
    assert lab.edgectl("lab", *command.split(), "--name", lab.name, code=None).returncode
    assert lab.layout == before
    assert client_reaches(lab, "n1")


def test_up_keeps_the_added_machines(lab):
    lab.lab("kill", "c1")
    lab.lab("up", "--no-dashboard")
    assert client_reaches(lab, "n2")
