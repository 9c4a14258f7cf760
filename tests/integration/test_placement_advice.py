"""What the commands say of missing labels, impossible drains and piled replicas."""

import json

import pytest

from tests.support import labs
from tests.support.labs import wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
WORKLOAD = 'name = "{}"\n[workload.w]\nimage = "REGISTRY/web:1"\n{}'


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with labs.lab(tmp_path_factory.mktemp("advice"), "--nodes", "2", "--no-approve") as made:
        yield made


def manifest(lab, name, settings):
    return lab.manifest(name, WORKLOAD.format(name, settings))


def names_both(done, device, label):
    return any(device in e and label in e for e in (done.stdout + done.stderr).splitlines())


def test_device_without_a_value_is_named_and_exit_codes_stay(lab):
    path = manifest(lab, "cold", 'every = "*"\nenv = { P = "@{probe}" }')
    lab.edgectl("node", "label", "n1", "probe=1")
    for command in (("plan", path), ("deploy", path), ("why", "cold"), ("why", "n2"), ("doctor",)):
        assert names_both(lab.edgectl(*command), "n2", "probe"), command
    assert names_both(lab.edgectl("node", "label", "n1", "probe-"), "cold/w@n1", "probe")
    lab.edgectl("delete", "cold", "--yes")


def test_doctor_prints_commands_that_spread_piled_replicas(lab):
    def devices():
        return sorted(row["node"] for row in lab.rows("ps", "web") if row["healthy"])

    def advice():
        findings = json.loads(lab.edgectl("doctor", "-o", "json", code=None).stdout)
        return [each["advice"] for each in findings if "edgectl move" in each["advice"]]

    lab.edgectl("deploy", manifest(lab, "web", 'replicas = 4\nfailover = "available"'), "--yes")
    lab.lab("kill", "n2")
    wait(lambda: devices() == ["n1"] * 4, "the failover", within=120)
    assert not advice()
    lab.lab("boot", "n2")
    (commands,) = wait(advice, "doctor's advice", within=60)
    for command in commands.split(" && "):
        lab.edgectl(*command.split()[1:])
    wait(lambda: devices() == ["n1", "n1", "n2", "n2"], "an even spread")
    assert not advice()


def test_drain_without_an_approved_target_fails_instead_of_timing_out(lab):
    lab.edgectl("node", "label", "n1", "first=yes")
    settings = 'volumes = ["data:/data"]\nprefer = { first = "yes" }'
    lab.edgectl("delete", "web", "--yes", code=None)
    lab.edgectl("deploy", manifest(lab, "db", settings), "--yes")
    lab.edgectl("node", "drain", "n1", "--wait", "--timeout", "20s", code=6)
    assert [(row["node"], row["healthy"]) for row in lab.rows("ps", "db")] == [("n1", True)]
    lab.edgectl("node", "approve", "n2")
    lab.edgectl("node", "drain", "n1", "--wait")
