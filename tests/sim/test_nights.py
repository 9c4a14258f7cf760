"""A site is switched off for the night and on in the morning, in every order."""

from itertools import permutations, product
from pathlib import Path

import pytest
from msgspec.structs import replace

from edge.model import Volume
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim.scenario import generators
from edge.tools.sim.scenario.faults import parse_link_cut
from edge.tools.sim.scenario.manifests import SimManifest
from node.failover.boot_wait import BOOT_WAIT
from tests.sim import commands
from tests.sim.commands import SERVICE, deploy, last_output, run
from tests.sim.data_helpers import NODES, database, diverged, missing_rows, promote, run_site
from tests.sim.leader_site import open_site as open_leader_site

world = commands.world
NIGHT = 700.0
"""Longer than the default ``max_lag``, and than the grace for a device that has shut down."""
DURING_HANDOVER = (1.0, 2.2, 2.6)
"""Gaps with which the second shutdown begins in different steps of the first one's handover."""
ORDERS = list(permutations(NODES))
SHUTDOWN_TIME = 30.0
START_TIME = {"available": 45.0, "together": 45.0, "strict": 100.0}
"""Seconds from a boot to the start; voters grant no lease in their first minute."""


def manifest(shape, **settings):
    if shape != "together":
        return database(shape, **settings)
    (db,) = database(**settings).workloads
    files = replace(db, name="files", volumes=(Volume(source="files", target="/files"),))
    app = generators.fake_workload("app", "available", 1, needs=("db",))
    return SimManifest(name="db", workloads=(db, files, app), together=True)


def open_site(shape="available", devices=2, *, has_hub=True, **settings):
    """Return a site whose primary is n1, after its first syncs."""
    faults = () if has_hub else (parse_link_cut("hub@25s", NODES),)
    return run_site(manifest(shape, **settings), *faults, until=30.0, devices=devices)


def writers(site):
    return [each.node for each in site.container_runs if each.is_running and "data" in each.volumes]


def switch_off(site, order, gap):
    """Shut the devices down, ``gap`` seconds apart, and return the seconds that the last took."""
    for name in order:
        site.run_for(gap if name != order[0] else 0).nodes[name].shut_down()
    began_at = site.kernel.now
    while any(each.is_on for each in site.nodes.values()):
        site.run_for(1)
    return site.kernel.now - began_at


def switch_on(site, order, gap):
    for name in order:
        site.run_for(gap if name != order[0] else 0).nodes[name].boot()


def every_order(names):
    return [(off, on) for off in permutations(names) for on in permutations(names)]


def assert_nothing_lost(site):
    assert len(writers(site)) == 1
    assert (missing_rows(site), diverged(site)) == ([], set())
    assert not site.oracle.violations


def describe(value):
    return "".join(value) if isinstance(value, tuple) else None


def pass_night(shape, off, gap, on, *, has_hub):
    site = open_site(shape, len(off), has_hub=has_hub)
    assert switch_off(site, off, gap) < SHUTDOWN_TIME
    switch_on(site.run_for(NIGHT), on, 180.0 / (len(on) - 1))
    assert_nothing_lost(site.run_for(START_TIME[shape]))
    return site


@pytest.mark.parametrize("has_hub", [True, False])
@pytest.mark.parametrize("gap", [180.0, 0.0, *DURING_HANDOVER])
@pytest.mark.parametrize("shape", ["available", "together"])
@pytest.mark.parametrize(("off", "on"), every_order(NODES[:2]), ids=describe)
def test_two_devices_lose_nothing(shape, off, gap, on, has_hub):
    site = pass_night(shape, off, gap, on, has_hub=has_hub)
    switch_off(site, on, gap)
    switch_on(site.run_for(NIGHT), off, gap)
    assert_nothing_lost(site.run_for(START_TIME[shape]))


@pytest.mark.long
@pytest.mark.parametrize(("off", "on"), every_order(NODES), ids=describe)
def test_three_devices_lose_nothing(off, on):
    """Each order of switching off, and each of switching on, meets each variant and each gap."""
    evening = ORDERS.index(off)
    morning = ORDERS.index(on)
    shape, has_hub = list(product(START_TIME, (True, False)))[(evening + morning) % 6]
    gap = (0.0, 0.3, 1.5, 2.6, 20.0, 90.0)[(evening - morning) % 6]
    pass_night(shape, off, gap, on, has_hub=has_hub)


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("off", ORDERS, ids=describe)
def test_a_leader_keeps_every_acknowledged_write(off):
    copies, has_hub = list(product((2, 3), (True, False)))[ORDERS.index(off) % 4]
    with open_leader_site(copies) as site:
        if not has_hub:
            site.cut_hub()
        for on, gap in zip(ORDERS, (0.0, 90.0, 1.5, 20.0, 0.3, 5.0), strict=True):
            assert switch_off(site.world, off, gap) < SHUTDOWN_TIME
            switch_on(site.world.run_for(60), on, gap)
            site.wait_until_whole()
            assert site.acknowledged.keys() <= site.rows_on(site.leader)


@pytest.mark.parametrize("off", [("n1", "n2"), ("n2", "n1")], ids=describe)
def test_the_device_that_was_on_last_does_not_wait(off):
    site = open_site(has_hub=False)
    switch_off(site, off, 20.0)
    site.run_for(NIGHT).nodes[off[-1]].boot()
    assert writers(site.run_for(15)) == [off[-1]]


@pytest.mark.parametrize("off", [("n1", "n2"), ("n2", "n1")], ids=describe)
def test_the_device_that_went_off_first_never_starts_alone(off):
    site = open_site(has_hub=False, max_lag=4 * 86_400.0)
    switch_off(site, off, 20.0)
    site.run_for(NIGHT).nodes[off[0]].boot()
    assert not writers(site.run_for(3 * BOOT_WAIT))


@pytest.mark.parametrize("has_hub", [True, False])
def test_the_source_of_a_handover_can_be_promoted_if_its_target_stays_off(has_hub):
    """It is switched off before it has seen the target promote, and must not claim the replica."""
    site = open_site(devices=3, has_hub=has_hub)
    switch_off(site, ("n3", "n1", "n2"), 20.0)
    switch_on(site.run_for(NIGHT), ("n1", "n3"), 0.0)
    assert not writers(site.run_for(BOOT_WAIT + 100))
    assert {each.node for each in site.trace.lines if each.kind == "takeover"} <= {"n2"}
    assert writers(promote(site, "n1")) == ["n1"]


@pytest.mark.parametrize("first", ["n1", "n2"])
def test_after_a_power_cut_each_device_waits_five_minutes_for_the_other(first):
    site = open_site(has_hub=False)
    for node in site.nodes.values():
        node.cut_power()
    site.run_for(10).nodes[first].boot()
    assert not writers(site.run_for(BOOT_WAIT - 10))
    assert writers(site.run_for(30)) == [first]


def test_a_primary_that_missed_a_takeover_waits_for_its_successor():
    site = open_site(has_hub=False)
    site.nodes["n1"].cut_power()
    assert writers(site.run_for(60)) == ["n2"]
    switch_off(site, ["n2"], 0.0)
    site.run_for(NIGHT).nodes["n1"].boot()
    assert not writers(site.run_for(180))
    site.nodes["n2"].boot()
    assert writers(site.run_for(30)) == ["n2"]


@pytest.mark.parametrize("first", ["n1", "n2"])
def test_a_promotion_ends_the_wait(first):
    site = open_site()
    for node in site.nodes.values():
        node.cut_power()
    site.run_for(10).nodes[first].boot()
    assert writers(promote(site.run_for(20), first)) == [first]


@pytest.mark.parametrize("world", [{"a": 2}], indirect=True, ids=[""])
def test_one_deploy_gives_a_single_device_s_database_a_standby(world):
    Path("value").write_text("invented")
    assert run(world, "secret set shop/key --from-file value --yes") == ExitCode.OK
    assert run(world, "node cordon n2") == ExitCode.OK
    own = {"every": "site", "secrets": {"key": "$KEY"}}
    db = SERVICE | own | {"volumes": ["data:/data"]}
    web = SERVICE | own | {"needs": ["db"]}
    assert deploy(world, {"db": db, "web": web}) == ExitCode.OK, last_output(world)
    assert run(world, "node uncordon n2") == ExitCode.OK
    db |= {"replicate": {}, "failover": "available"}
    assert deploy(world, {"db": db, "web": web}) == ExitCode.OK, last_output(world)
    world.run_for(30).nodes["n1"].cut_power()
    runs = world.run_for(90).container_runs
    assert {(e.workload.name, e.node) for e in runs if e.is_running} == {
        ("db", "n2"),
        ("web", "n2"),
    }
