"""A replicated workload that is renamed while the device with its data is lost."""

import json
from collections.abc import Iterator

import pytest

from tests.support.labs import Lab, wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
FAILOVER = {"auto": "available", "manual": "none"}
MANIFEST = """name = "{name}"
[workload.{workload}]
image = "REGISTRY/web:1"
volumes = ["data:/data"]
failover = "{failover}"
replicate = {{ every = "10s", failover_after = "40s" }}
"""


@pytest.fixture(scope="module")
def lab(lab_pool) -> Iterator[Lab]:
    with lab_pool.lease(__file__, nodes=3) as lab:
        lab.edgectl("node", "approve", "n1", "n2", "n3")
        yield lab


def deploy(lab: Lab, name: str, workload: str, timeout: str) -> None:
    text = MANIFEST.format(name=name, workload=workload, failover=FAILOVER[name])
    lab.edgectl("deploy", "--yes", "--timeout", timeout, lab.manifest(name, text), code=None)


def copies(lab: Lab) -> set[str]:
    rows = lab.rows("volumes")["volumes"]
    return {each["deployment"] for each in rows if each["state"] == "copy" and each["age"]}


def read(lab: Lab, name: str, workload: str = "renamed") -> str:
    return lab.edgectl("exec", f"{name}/{workload}", "--", "cat", "/data/f", code=None).stdout


def test_it_starts_from_the_copy_by_failover_or_by_the_command_of_doctor(lab: Lab) -> None:
    lab.edgectl("node", "cordon", "n2", "n3")
    for name in FAILOVER:
        deploy(lab, name, "web", "120s")
        lab.edgectl("exec", f"{name}/web", "--", "sh", "-c", "echo rows > /data/f")
    lab.edgectl("node", "uncordon", "n2", "n3")
    wait(lambda: copies(lab) == set(FAILOVER), "the copies", within=120)
    lab.lab("kill", "n1")
    wait(lambda: "promote" in lab.edgectl("ps", "manual").stdout, "the outage", within=180)
    for name in FAILOVER:
        deploy(lab, name, "renamed", "5s")
    wait(lambda: read(lab, "auto", "web") == "rows\n", "the old name's failover", within=120)
    lab.edgectl("node", "revoke", "n1", "--yes")
    wait(lambda: read(lab, "auto") == "rows\n", "the switch", within=120)
    wait(lambda: all(row["node"] for row in lab.rows("ps", "manual")), "the assignment")
    findings = json.loads(lab.edgectl("doctor", "-o", "json", code=1).stdout)
    (command,) = [each["advice"] for each in findings if "promote manual/" in each["advice"]]
    lab.edgectl(*command.split()[1:], "--yes")
    assert read(lab, "manual") == "rows\n"
