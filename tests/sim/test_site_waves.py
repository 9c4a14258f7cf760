"""Waves of whole sites, with the real hub and device logic in virtual time."""

import pytest
from msgspec.structs import replace

from edge.manifest.rollout import with_site_defaults
from edge.rollout.shapes import WHOLE, Wave
from tests.support import builders
from tests.support.shop import LIMITS, WEB, Shop

pytestmark = pytest.mark.long
NORTH = {"n1", "n2", "n3"}
NORTH_FIRST = replace(
    with_site_defaults(LIMITS),
    waves=(Wave(nodes=("n1", "n2"), sites=("north",)), Wave(share=WHOLE)),
)


def updated_devices(shop, version):
    return {each.node for each in shop.world.container_runs if each.version == version}


def test_a_device_that_the_wave_does_not_name_updates_with_its_site():
    shop = Shop()
    shop.deploy(2, fallback=1, limits=NORTH_FIRST)
    shop.breaks(2, "n3")
    shop.until(lambda: shop.phase() == "failed")
    assert {"n3"} <= updated_devices(shop, 2) <= NORTH


def test_an_offline_site_does_not_hold_up_the_rollout():
    shop = Shop()
    for name in ("n3", "n4", "n5", "n6"):
        shop.world.nodes[name].cut_power()
    shop.world.run(shop.world.kernel.now + 60.0)
    shop.deploy(2, fallback=1, limits=NORTH_FIRST)
    shop.until(lambda: shop.phase() == "done")


def test_a_workload_that_the_first_site_cannot_test_waits_for_a_promote():
    workloads = (builders.workload("db", every="site", failover="none"), WEB)
    shop = Shop()
    shop.deploy(2, fallback=1, limits=NORTH_FIRST, workloads=workloads)
    shop.until(lambda: shop.phase() == "done")
    host = next(each.node for each in shop.units() if each.slot == "web/db~north")
    shop.world.nodes[host].cut_power()
    shop.world.run(shop.world.kernel.now + 60.0)
    shop.deploy(3, fallback=2, limits=NORTH_FIRST, workloads=workloads)
    shop.world.run(shop.world.kernel.now + 2 * LIMITS.progress_deadline)
    assert updated_devices(shop, 3) == NORTH - {host}
    shop.say("promote", 1, target=3, wave=1)
    shop.until(lambda: shop.phase() == "done")
