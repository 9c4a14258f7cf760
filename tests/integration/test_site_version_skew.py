"""Runs several replicas per site beside the real `edgectl` and daemon of release 0.3.0."""

import os
import subprocess
from pathlib import Path

import pytest

from edge.documents import schemas
from edge.model import Failure
from tests.support import builders, mixed_releases
from tests.support.labs import Lab, wait
from tests.support.mixed_releases import Mixed
from tests.support.release_commits import RELEASE_0_3

mixed = mixed_releases.mixed
release = mixed_releases.release
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.parametrize("release", [RELEASE_0_3], indirect=True),
]
SHOP = """
name = "shop"
[rollout]
healthy_for = "1s"
[workload.web]
image = "REGISTRY/web:1"
every = "site"
serves = [80]
"""
OTHER = 'name = "other"\n[workload.web]\nimage = "REGISTRY/web:1"\nevery = "*"\nports = ["8080:80"]'
READ_REPORT = """
import sys
from edge import documents, envelope

sealed = envelope.decode(sys.stdin.buffer.read())
report = documents.parse(sealed.payload_type, sealed.body)
assert [each.slot for each in report.replicas] == ["other/web.1"]
"""


def healthy_replicas(lab: Lab) -> dict[str, str]:
    rows = lab.rows_or_none("ps", "shop")
    return {each["replica"]: each["node"] for each in rows if each["healthy"]}


def test_an_old_device_reads_the_report_of_a_new_one(release: Path):
    slot = "shop/web~a.2"
    report = builders.report(
        builders.Device("n1"),
        replicas=(builders.status("other/web.1"), builders.status(slot)),
        failures=(Failure(slot=slot, deployment="shop", version=2),),
    )
    data = builders.signed(schemas.downgrade_report(report, schemas.Notice(schema=11, hub=12)))
    command = [release / "dev", "python", "-c", READ_REPORT]
    environment = os.environ | {"PYTHONPATH": ""}
    subprocess.run(command, cwd=release, env=environment, input=data, check=True)


def test_old_programs_harm_neither_this_deployment_nor_others(mixed: Mixed):
    lab = mixed.lab
    lab.edgectl("deploy", lab.manifest("other", OTHER), "--yes")
    lab.edgectl("deploy", lab.manifest("shop", SHOP), "--yes")
    lab.edgectl("scale", "shop/web", "2", "--yes")
    (first, new), (second, old) = sorted(healthy_replicas(lab).items())
    assert (second, old != new) == (f"{first}.2", True)
    call = ("exec", second, "--", "wget", "-qO-", "http://web-1/")
    wait(lambda: lab.edgectl(*call, code=None).stdout, "the first replica to answer by name")

    assert second in mixed.before("ps")
    with pytest.raises(AssertionError, match="upgrade edgectl"):
        mixed.before("deploy", lab.manifest("shop", SHOP), "--yes")

    containers = lab.containers(old, "other")
    mixed.downgrade(old)
    wait(lambda: healthy_replicas(lab).get(second) == new, "the second replica to move")
    wait(lambda: lab.fetch(old), "the other deployment to serve")
    assert lab.containers(old, "other") == containers
    damaged = {each.name for each in lab.machine(old).glob("*/damaged/*")}
    assert {name.partition("+")[0] for name in damaged} == {"assignment", "plan", "deployment"}
    lab.edgectl("deploy", lab.manifest("other", OTHER.replace("web:1", "web:2")), "--yes")
    assert lab.fetch(old).startswith("web 2")
    three = lab.manifest("shop", SHOP + "replicas = 3")
    result = lab.edgectl("deploy", three, "--yes", code=None)
    assert result.returncode
    assert f"{old} is too old" in result.stderr

    mixed.upgrade(old)
    wait(lambda: "too old" not in lab.edgectl("plan", three, code=None).stdout, "the upgrade")
    lab.edgectl("deploy", three, "--yes")
    assert len(healthy_replicas(lab)) == 3
    lab.edgectl("scale", "shop/web", "1", "--yes")
    assert healthy_replicas(lab) == {first: new}
