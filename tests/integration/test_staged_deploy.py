"""`edgectl deploy` with a `[rollout]` in a lab: good and bad revisions, and faults.

The tests share one lab. Each deploys a new revision and leaves all devices healthy on a good one,
which `Scenario` tracks.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass

import pytest

from tests.support import clients, rollouts
from tests.support.labs import Lab, wait

NODES = ("n1", "n2", "n3")
WEB = """
name = "web"

[workload.web]
image = "REGISTRY/web:TAG"
ports = ["8080:80"]
env = { GREETING = "ROUND" }
replicas = 3
failover = "available"
resources = { memory = "32MiB", cpus = 0.25 }
health = { http = "http://:80/healthz", every = "200ms", fail_after = 3 }
"""
PHASES = ("canary", "rest", "last")
ROLLOUT = """
[rollout]
strategy = "canary"
waves = ["1", "100%"]
healthy_for = "2s"
max_unavailable = 1
progress_deadline = "60s"
on_failure = "rollback"
"""


@dataclass
class Scenario:
    """The lab, and what it should run."""

    lab: Lab
    good: int = 1
    """The version that is to run everywhere."""
    newest: int = 1

    def manifest(self, tag: str, rollout: str = ROLLOUT) -> str:
        """Write the manifest of the next version."""
        self.newest += 1
        text = WEB.replace("TAG", tag).replace("ROUND", f"round {self.newest}")
        return self.lab.manifest("web", text + rollout)

    @property
    def tried(self) -> list[str]:
        """The devices that ever started the newest revision's bake time."""
        return rollouts.tried(self.lab, NODES, self.newest)

    @property
    def versions(self) -> list[int]:
        """The healthy revision of each device."""
        return rollouts.versions(self.lab, "web", NODES)

    def on(self, node: str) -> int:
        """Return the healthy revision of a device."""
        return rollouts.healthy(self.lab, "web", node)

    def settle(self) -> None:
        """Wait until the good version is healthy everywhere, and the hub is back."""
        wait(lambda: self.versions == [self.good] * 3, f"all at {self.good}")
        wait(lambda: self.lab.rows_or_none("ps", "web"), "the hub to answer")
        assert all(self.lab.fetch(node) for node in NODES)


@pytest.fixture(scope="module")
def scenario(lab_pool):
    """Three devices that run version 1."""
    with lab_pool.lease(__file__, nodes=3) as lab:
        story = Scenario(lab, newest=0)
        lab.edgectl("deploy", story.manifest("1", rollout=""), "--yes")
        story.settle()
        yield story


def deploy_good(story: Scenario, when: Callable[[], object], fault: Callable[[], None]) -> None:
    """Deploy a good revision, inject a fault midway, and expect it on all devices."""
    with rollouts.deploying(story.lab, story.manifest("2")) as deploy:
        wait(when, "the phase to come")
        fault()
        done = deploy.result(timeout=120)
    assert done.returncode == 0, done.stderr + story.lab.logs()
    story.good = story.newest
    story.settle()


def deploy_bad(story: Scenario, when: Callable[[], object], fault: Callable[[], None]) -> str:
    """Deploy a bad revision, inject a fault midway, and return the deploy's messages.

    Exactly one device must have tried it.
    """
    with rollouts.deploying(story.lab, story.manifest("bad")) as deploy:
        wait(when, "the phase to come")
        fault()
        done = deploy.result(timeout=120)
    assert done.returncode == 6, done.stderr + story.lab.logs()
    story.settle()
    assert len(story.tried) == 1
    return done.stderr


def no_fault() -> None:
    """No fault."""


def test_good_revision_reaches_all_and_bad_revision_rolls_back(scenario):
    """Under constant load no request fails, and at most one device is unavailable."""
    addresses = [scenario.lab.address(node) for node in NODES]
    with clients.load(addresses) as load:
        deploy_good(scenario, lambda: True, no_fault)
        assert sorted(scenario.tried) == list(NODES)
        output = deploy_bad(scenario, lambda: True, no_fault)
    assert load.answered > 500
    assert (load.failed, load.most_refused) == (0, 1)
    assert "unhealthy: answered 500" in output
    assert "    web bad: cannot find my table" in output
    assert f"rolled back to revision {scenario.good}" in output


@pytest.mark.long
def test_rolled_back_manifest_can_be_deployed_again(scenario):
    """The registry may have caused the failure."""
    path = scenario.manifest("bad")
    scenario.lab.edgectl("deploy", path, "--yes", code=6)
    scenario.newest += 1
    output = scenario.lab.edgectl("deploy", path, "--yes", code=6).stderr
    assert f"web: revision {scenario.newest} accepted" in output
    scenario.settle()


@pytest.mark.long
@pytest.mark.parametrize("phase", PHASES)
def test_good_rollout_survives_a_hub_crash(scenario, phase):
    deploy_good(scenario, phases(scenario)[phase], lambda: restart(scenario.lab, "hub"))


@pytest.mark.long
def test_bad_rollout_survives_a_hub_crash(scenario):
    deploy_bad(scenario, lambda: scenario.tried, lambda: restart(scenario.lab, "hub"))


@pytest.mark.long
def test_rollback_survives_a_hub_crash(scenario):
    deploy_bad(scenario, lambda: has_rolled_back(scenario), lambda: restart(scenario.lab, "hub"))


@pytest.mark.long
@pytest.mark.parametrize("phase", PHASES)
def test_good_rollout_survives_a_device_power_cut(scenario, phase):
    when = phases(scenario)[phase]
    deploy_good(scenario, when, lambda: power_cut(scenario, scenario.tried))


@pytest.mark.long
def test_bad_revision_rolls_back_after_a_power_cut(scenario):
    deploy_bad(scenario, lambda: scenario.tried, lambda: power_cut(scenario, scenario.tried))


@pytest.mark.long
def test_rollback_finishes_after_a_power_cut(scenario):
    deploy_bad(
        scenario, lambda: has_rolled_back(scenario), lambda: power_cut(scenario, scenario.tried)
    )


@pytest.mark.long
def test_disconnected_canary_rolls_back_by_itself(scenario):
    lab = scenario.lab

    def cut_off() -> None:
        for machine in ("hub", "broker"):
            lab.lab("cut", machine)
        canary = scenario.tried[0]
        wait(lambda: has_rolled_back(scenario), "the canary to roll back")
        wait(
            lambda: scenario.on(canary) == scenario.good, "the canary to be healthy without the hub"
        )
        lab.lab("heal")

    deploy_bad(scenario, lambda: scenario.tried, cut_off)


@pytest.mark.long
def test_resume_skips_the_failed_canary(scenario):
    """The next wave accepts the signed resume, and pauses at its own failure."""
    limits = ROLLOUT.replace('"rollback"', '"pause"')
    result = scenario.lab.edgectl("deploy", scenario.manifest("bad", limits), "--yes", code=6)
    assert "`edgectl rollout resume web` skips the failed devices" in result.stderr
    assert len(scenario.tried) == 1
    result = scenario.lab.edgectl("rollout", "resume", "web", "--yes")
    assert "continue to wave 2 of 2 without waiting for health checks" in result.stderr
    wait(lambda: len(scenario.tried) == 2, "one device of the next wave to try it")
    wait(lambda: rollouts.is_in(scenario.lab, "web", scenario.newest, "paused"), "a pause")
    assert len(scenario.tried) == 2
    scenario.lab.edgectl("rollout", "abort", "web", "--yes")
    scenario.settle()


def phases(story: Scenario) -> dict[str, Callable[[], bool]]:
    """Return a condition for each phase of a good rollout."""
    return {
        "canary": lambda: len(story.tried) >= 1,
        "rest": lambda: len(story.tried) >= 2,
        "last": lambda: len(story.tried) >= 3,
    }


def has_rolled_back(story: Scenario) -> bool:
    tried = story.tried
    return bool(tried) and rollouts.has_rolled_back(story.lab, tried[0], story.newest)


def restart(lab: Lab, machine: str) -> None:
    """Cut its power, and give it back."""
    lab.lab("kill", machine)
    time.sleep(0.5)
    lab.lab("boot", machine)


def power_cut(story: Scenario, tried: list[str]) -> None:
    """Cut the power of the device that was the last to change, and give it back."""
    newest = rollouts.last_to_try(story.lab, tried, story.newest)
    restart(story.lab, newest)
