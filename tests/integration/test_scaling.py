"""Autoscaling under a real CPU load."""

import pytest

from tests.support import labs
from tests.support.labs import wait

BUSY = """
name = "busy"

[workload.busy]
image = "REGISTRY/web:1"
command = ["sh", "-c", "while true; do :; done"]
replicas = { min = 1, max = 2, cpu = "50%" }
resources = { cpus = 0.05 }
stop_after = "1s"
env = { VERSION = "NUMBER" }

[rollout]
healthy_for = "1s"
"""


@pytest.mark.long
def test_a_busy_replica_gets_a_second_one(tmp_path) -> None:
    """This also works after a rollout, and the next revision starts with two replicas."""
    with labs.lab(tmp_path, "--nodes", "2") as lab:

        def deploy(number: str) -> None:
            lab.edgectl("deploy", lab.manifest("busy", BUSY.replace("NUMBER", number)))

        def healthy() -> list[int]:
            return [row["revision"] for row in lab.rows("ps") if row["healthy"]]

        deploy("1")
        deploy("2")
        wait(lambda: healthy() == [2, 2], "a second replica", within=420, every=10)
        assert "2 of 1\N{EN DASH}2" in lab.edgectl("ps").stdout
        assert "scaling from 1 to 2" in lab.edgectl("events").stdout
        shown = lab.manifest("shown", lab.edgectl("show", "busy").stdout)
        lab.edgectl("diff", "--exit-code", shown)
        deploy("3")
        wait(lambda: healthy() == [3, 3], "both in the next version")
