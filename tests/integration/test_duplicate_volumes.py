"""The volume that a temporary duplicate writes while the replica's device is unreachable."""

import json
from collections.abc import Iterator

import pytest

from tests.support import sites
from tests.support.labs import Lab, wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
NODES = ("n1", "n2", "n3")
MANIFEST = """name = "notes"
[workload.web]
image = "REGISTRY/web:1"
volumes = ["data:/data"]
failover = "available"
"""


@pytest.fixture(scope="module")
def lab(lab_pool) -> Iterator[Lab]:
    with lab_pool.lease(__file__, nodes=3) as lab:
        lab.edgectl("node", "approve", *NODES)
        yield lab


def healthy_on(lab: Lab) -> set[str]:
    replicas = ((node, e) for node in NODES for e in sites.status(lab, node).get("replicas", ()))
    return {node for node, replica in replicas if replica.get("healthy")}


def advice(lab: Lab) -> list[str]:
    findings = json.loads(lab.edgectl("doctor", "-o", "json", code=None).stdout or "[]")
    return [each["advice"] for each in findings if each["subject"] == "volumes"]


def test_doctor_advises_inspecting_it_even_if_the_hub_missed_the_outage(lab: Lab) -> None:
    lab.edgectl("deploy", "--yes", lab.manifest("notes", MANIFEST))
    lab.edgectl("exec", "notes/web", "--", "sh", "-c", "echo rows > /data/f")
    (home,) = healthy_on(lab)
    lab.lab("kill", "hub")
    lab.lab("kill", "broker")
    lab.lab("cut", home)
    (other,) = wait(lambda: healthy_on(lab) - {home}, "the duplicate", within=120)
    lab.lab("heal", home)
    wait(lambda: healthy_on(lab) == {home}, "the duplicate's end", within=120)
    lab.lab("boot", "broker")
    lab.lab("boot", "hub")
    (command,) = wait(lambda: advice(lab), "the finding", within=180)
    assert command.startswith(f"edgectl cp volume/notes/data@{other}:")
    lab.edgectl(*command.split()[1:-1], str(lab.folder / "duplicate"))
    lab.edgectl("volumes", "remove", f"notes/data@{other}", "--yes")
    wait(lambda: not advice(lab), "the finding's end")
    read = ("exec", "notes/web", "--", "cat", "/data/f")
    wait(lambda: lab.edgectl(*read, code=None).stdout == "rows\n", "the original data", within=120)
    lab.edgectl("delete", "notes")
