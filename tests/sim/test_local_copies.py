"""A unit without standbys keeps its restore points on its own device."""

from dataclasses import replace

import pytest
from msgspec import structs

from tests.sim.data_helpers import database, deploy, diverged, fault, rows_on, run_site, running

pytestmark = pytest.mark.slow
HOURLY = {"every": 3600.0, "max_lag": 7200.0}
ALONE = database("none", copies=0, **HOURLY)


def edited(manifest, **changes):
    return replace(manifest, workloads=(structs.replace(manifest.workloads[0], **changes),))


def points(simulation, node="n1"):
    return list(simulation.nodes[node].storage.points.values())


def status(simulation, node="n1"):
    (only,) = simulation.nodes[node].daemon.driver.coordinator.statuses()
    return only


def rows_before(simulation, at):
    return {row for row, each in enumerate(simulation.oracle.writes) if each.at < at}


@pytest.mark.parametrize(
    ("manifest", "devices", "edit"),
    [
        (database(**HOURLY), 1, lambda e: e.with_update("2")),
        (ALONE, 1, lambda e: e.with_renamed("db", "pg")),
        (ALONE, 2, lambda e: e.with_update("2")),
    ],
    ids=["one-device-site", "rename", "beside-a-neighbour"],
)
def test_point_has_the_rows_from_before_an_update(manifest, devices, edit):
    simulation = run_site(manifest, deploy(edit(manifest), 30), until=50, devices=devices)
    started_at = min(each.began_at for each in simulation.container_runs if each.version == 2)
    (point,) = points(simulation)
    rows = set(point.files["data"].rows)
    assert rows_before(simulation, 30) <= rows <= rows_before(simulation, started_at)
    assert started_at < 40
    assert (status(simulation).marked_lag, status(simulation).problem) == (0, "")
    assert status(simulation).has_local_copy
    assert not any(each.storage.copies for each in simulation.nodes.values())


@pytest.mark.long
def test_point_has_the_last_sync_before_a_power_cut():
    simulation = run_site(
        database("none", copies=0), fault("kill", "n1@40s-45s"), until=70, devices=1
    )
    (point,) = points(simulation)
    assert point.point.reason == "boot"
    assert rows_before(simulation, 28) <= {*point.files["data"].rows} <= rows_before(simulation, 40)


@pytest.mark.long
def test_device_whose_standby_is_down_does_not_count_as_alone():
    simulation = run_site(database(max_lag=20.0), fault("kill", "n2@20s"), until=60)
    assert status(simulation).is_behind
    assert not simulation.nodes["n1"].storage.local_copies


@pytest.mark.long
def test_per_device_replicas_keep_separate_data_through_a_stop_and_an_update():
    manifest = edited(ALONE, every="*", replicas=0)
    stopped = edited(ALONE, replicas=0)
    edits = (deploy(stopped, 20), deploy(manifest, 40), deploy(manifest.with_update("2"), 55))
    simulation = run_site(manifest, *edits, until=75)
    assert sorted(running(simulation)) == ["n1", "n2"]
    assert not diverged(simulation)
    assert rows_on(simulation, "n1").isdisjoint(rows_on(simulation, "n2"))
    for node in ("n1", "n2"):
        rows = {*points(simulation, node)[-1].files["data"].rows}
        assert rows_on(simulation, node) & rows_before(simulation, 55) <= rows
