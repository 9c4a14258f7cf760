"""Rollouts with the real hub and device logic in virtual time."""

import msgspec
import pytest

from edge.rollout.shapes import Limit, Wave
from tests.support import builders
from tests.support.shop import LIMITS, Shop


def test_a_healthy_revision_passes_all_waves() -> None:
    """The canary, then two devices, then all; each wave needs the previous one's proofs."""
    shop = Shop()
    shop.deploy(2, fallback=1)
    shop.until(lambda: shop.count(2) == 1)
    assert shop.versions()["n2"] == [1, 2]  # the old one serves until it is healthy
    shop.until(lambda: shop.versions()["n2"] == [2])
    shop.until(lambda: shop.phase() == "done")
    assert shop.count(2) == 6
    assert [line.partition(" ")[2] for line in shop.told().splitlines()] == [
        "web revision 2: wave 1 of 3 started",
        "web revision 2: wave 2 of 3 started",
        "web revision 2: wave 3 of 3 started",
        "web revision 2 is done",
    ]


def test_a_failing_revision_runs_only_on_the_canary() -> None:
    """The canary rolls back automatically."""
    shop = Shop()
    shop.deploy(2, fallback=1)
    shop.breaks(2)
    shop.until(lambda: shop.phase() == "failed")
    shop.until(lambda: shop.count(1) == 6)
    assert {each.node for each in shop.world.container_runs if each.version == 2} == {"n2"}
    assert "web/web@n2 failed at revision 2 on n2: did not stay up in 2 attempts" in shop.told()


@pytest.mark.long
def test_a_failure_on_one_device_rolls_back_all_devices() -> None:
    """Healthy devices roll back too, based on the failed device's report."""
    shop = Shop()
    shop.deploy(2, fallback=1)
    shop.until(lambda: shop.wave() == 2)
    shop.breaks(2, "n5")
    shop.until(lambda: shop.phase() == "failed")
    shop.until(lambda: shop.count(1) == 6)
    assert shop.count(2) == 0
    assert "web/web@n5 failed at revision 2 on n5" in shop.told()


@pytest.mark.long
def test_a_rollout_completes_if_the_hub_loses_its_state_in_each_wave() -> None:
    shop = Shop()
    shop.deploy(2, fallback=1)
    for wave in range(3):
        shop.until(lambda wave=wave: shop.wave() >= wave)
        shop.forget()
    shop.until(lambda: shop.phase() == "done")
    assert shop.count(2) == 6


@pytest.mark.long
def test_a_rollback_continues_after_the_hub_loses_its_state() -> None:
    """The failed device's assignment of the previous revision is enough evidence."""
    shop = Shop()
    shop.deploy(2, fallback=1)
    shop.until(lambda: shop.wave() == 2)
    shop.breaks(2, "n5")
    shop.until(lambda: shop.phase() == "going-back")
    shop.forget()
    shop.until(lambda: shop.phase() == "failed")
    shop.until(lambda: shop.count(1) == 6)
    assert shop.count(2) == 0


def test_abort_rolls_back_all_devices() -> None:
    shop = Shop()
    shop.deploy(2, fallback=1)
    shop.until(lambda: shop.count(2) >= 3)
    shop.say("abort", 1, target=2)
    shop.until(lambda: shop.phase() == "aborted")
    assert shop.count(1) == 6


@pytest.mark.long
def test_a_paused_rollout_waits_for_the_operator() -> None:
    """A promote does not wait for health proofs."""
    shop = Shop()
    shop.deploy(2, fallback=1)
    shop.say("pause", 1, target=2)
    shop.world.run(shop.world.kernel.now + 60.0)
    assert (shop.phase(), shop.count(2)) == ("paused", 1)
    shop.say("promote", 2, target=2, wave=2)
    shop.until(lambda: shop.phase() == "done")


@pytest.mark.long
def test_a_newer_revision_replaces_a_running_rollout() -> None:
    """The older revision's canary keeps it until its own wave opens."""
    shop = Shop()
    shop.deploy(2, fallback=1)
    shop.until(lambda: shop.count(2) == 3)
    shop.deploy(3, fallback=1)
    shop.until(lambda: shop.phase() == "done")
    assert shop.count(3) == 6


@pytest.mark.long
def test_an_offline_device_gets_the_revision_when_it_returns() -> None:
    """It does not block the rollout meanwhile."""
    shop = Shop()
    shop.world.nodes["n5"].cut_power()
    shop.world.run(shop.world.kernel.now + 60.0)
    shop.deploy(2, fallback=1)
    shop.until(lambda: shop.phase() == "done")
    assert shop.count(2) == 5
    shop.world.nodes["n5"].boot()
    shop.until(lambda: shop.count(2) == 6)


@pytest.mark.long
def test_a_failed_over_canary_keeps_its_revision() -> None:
    movable = builders.workload(replicas=2, failover="available")
    shop = Shop(workload=movable)
    holder = next(name for name, versions in shop.versions().items() if versions)
    waves = (Wave(nodes=(holder,)), Wave(share=10_000))
    limits = msgspec.structs.replace(LIMITS, waves=waves, healthy_for=60.0)
    shop.deploy(2, fallback=1, limits=limits)
    shop.until(lambda: shop.count(2) == 1)
    shop.world.nodes[holder].cut_power()
    shop.until(lambda: any(each.proved and each.node != holder for each in shop.units()))
    assert (shop.count(1), shop.count(2)) == (1, 1)
    shop.until(lambda: shop.phase() == "done")
    assert (shop.count(1), shop.count(2)) == (0, 2)


@pytest.mark.long
def test_a_new_revision_does_not_inherit_the_previous_failure() -> None:
    """Even if it is deployed during the rollback."""
    shop = Shop()
    limits = msgspec.structs.replace(LIMITS, max_unavailable=Limit(count=1))
    shop.deploy(2, fallback=1, limits=limits)
    shop.breaks(2, "n6")
    shop.until(lambda: shop.phase() == "going-back")
    shop.deploy(3, fallback=1, limits=limits)
    shop.until(lambda: shop.phase() == "done")
    assert shop.count(3) == 6
