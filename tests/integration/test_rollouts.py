"""Canary rollouts on a real fleet.

The tests share one lab. Each deploys a new revision and leaves all devices healthy.
"""

from typing import Any

import pytest

from tests.support import labs, rollouts
from tests.support.labs import Lab, wait
from tests.support.revisions import release

pytestmark = pytest.mark.long

NODES = ("n1", "n2", "n3")
WEB = """
name = "web"

[workload.web]
image = "REGISTRY/web:1"
ports = ["8080:80"]
every = "*"
health = { http = "http://:80/healthz", every = "200ms", fail_after = 3 }
"""
LIMITS = {
    "strategy": "canary",
    "waves": [{"nodes": ["n2"]}, {"share": 10_000}],
    "max_unavailable": {"count": 1},
    "healthy_for": 1.0,
    "progress_deadline": 30.0,
}
GOOD = {"http": "http://:80/healthz", "every": 0.2, "fail_after": 3}
BAD = {
    "env": {"ROUND": "bad"},
    "health": {"http": "http://:80/nowhere", "every": 0.2, "fail_after": 3},
}


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    """Three devices that run version 1."""
    with labs.lab(tmp_path_factory.mktemp("rollouts"), "--nodes", "3") as lab:
        lab.edgectl("deploy", lab.manifest("web", WEB), "--yes")
        yield lab


def stage(lab: Lab) -> dict[str, Any]:
    """Return the rollout status, which is empty while the hub is down."""
    return rollouts.rollout_status(lab, "web")


def is_in(lab: Lab, version: int, phase: str) -> bool:
    """Whether the rollout of a version is in a phase."""
    return rollouts.is_in(lab, "web", version, phase)


def healthy(lab: Lab, node: str) -> int:
    """The version that is healthy on a device, 0 for none."""
    return rollouts.healthy(lab, "web", node)


def versions(lab: Lab) -> list[int]:
    """Return the healthy revision of each device."""
    return rollouts.versions(lab, "web", NODES)


def tried(lab: Lab, version: int) -> list[str]:
    """Return the devices that ever started a revision's bake time."""
    return rollouts.tried(lab, NODES, version)


def test_good_revision_reaches_the_canary_and_then_all(fleet):
    release(fleet, "web", rollout=LIMITS, env={"ROUND": "2"}, health=GOOD)
    wait(lambda: is_in(fleet, 2, "done"), "the rollout to be done")
    assert versions(fleet) == [2, 2, 2]
    output = fleet.edgectl("events").stdout
    assert output.index("wave 1 of 2 started") < output.index("wave 2 of 2 started")


def test_bad_revision_fails_on_the_canary_only(fleet):
    release(fleet, "web", rollout=LIMITS, back=2, **BAD)
    wait(lambda: is_in(fleet, 3, "failed"), "the rollout to fail")
    wait(lambda: versions(fleet) == [2, 2, 2], "all to be well in version 2")
    assert tried(fleet, 3) == ["n2"]
    status = stage(fleet)
    assert "web/web@n2 failed at revision 3 on n2: unhealthy" in status["reason"]


def test_rollout_resumes_after_hub_crashes(fleet):
    release(fleet, "web", rollout=LIMITS, back=2, env={"ROUND": "4"}, health=GOOD)
    wait(lambda: tried(fleet, 4), "the canary to begin")
    fleet.lab("kill", "hub")
    fleet.lab("boot", "hub")
    wait(lambda: len(tried(fleet, 4)) > 1, "the next wave to begin")
    fleet.lab("kill", "hub")
    fleet.lab("boot", "hub")
    wait(lambda: is_in(fleet, 4, "done"), "the rollout to be done")
    assert versions(fleet) == [4, 4, 4]


def test_canary_rolls_back_while_the_hub_is_down(fleet):
    """The canary goes back alone; the hub finds the failure when it is back."""
    release(fleet, "web", rollout=LIMITS, back=4, **BAD)
    wait(lambda: tried(fleet, 5), "the canary to begin")
    fleet.lab("kill", "hub")
    wait(lambda: healthy(fleet, "n2") == 4, "the canary to be well in version 4")
    fleet.lab("boot", "hub")
    wait(lambda: is_in(fleet, 5, "failed"), "the rollout to fail")
    assert versions(fleet) == [4, 4, 4]
    assert tried(fleet, 5) == ["n2"]


def test_abort_rolls_back_the_canary(fleet):
    slow = {**LIMITS, "healthy_for": 20.0}
    release(fleet, "web", rollout=slow, back=4, env={"ROUND": "6"}, health=GOOD)
    wait(lambda: healthy(fleet, "n2") == 6, "the canary to be up")
    fleet.edgectl("rollout", "abort", "web", "--yes")
    wait(lambda: is_in(fleet, 6, "aborted"), "all to be back")
    assert versions(fleet) == [4, 4, 4]
    assert tried(fleet, 6) == ["n2"]
