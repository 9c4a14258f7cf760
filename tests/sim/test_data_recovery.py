"""Restore points, the promotion of any version, and holds that must outlast other events."""

from dataclasses import replace

import pytest
from msgspec import structs

from edge.model import Run
from edge.remote.bodies import PromoteVolumeRequest, VolumeVersion
from edge.tools.sim.device import replication
from edge.tools.sim.scenario import faults, generators
from node.replication.model.models import VolumeSpec
from node.replication.model.orders import CheckOrder, OrderResult, SendOrder
from node.replication.runtime import role_changes
from tests.sim.data_helpers import (
    MODES,
    NODES,
    SYNC_LAG,
    copy_on,
    database,
    deploy,
    diverged,
    fault,
    missing_rows,
    rows_on,
    run_site,
    running,
    standby,
    writer,
)

pytestmark = pytest.mark.long

DB = database()


def points(simulation, reason):
    stored = (e for node in simulation.nodes.values() for e in node.storage.points.values())
    return [each for each in stored if each.point.reason == reason]


def rows_before(simulation, at):
    return {row for row, each in enumerate(simulation.oracle.writes) if each.at < at}


def started_at(simulation, revision):
    return min(each.began_at for each in simulation.container_runs if each.version == revision)


def unreplicated(manifest):
    workloads = (structs.replace(each, replicate=None) for each in manifest.workloads)
    return replace(manifest, workloads=tuple(workloads))


@pytest.mark.parametrize(
    "edit",
    [
        lambda e: e.with_update("2"),
        lambda e: e.with_renamed("db", "pg"),
        lambda e: e.with_service("web"),
    ],
    ids=["update", "rename", "service-on-another-device"],
)
def test_point_has_every_row_from_before_the_update_and_none_from_after(edit):
    manifest = database(every=3600.0, max_lag=7200.0)
    simulation = run_site(manifest, deploy(edit(manifest), 40), until=60)
    (point,) = points(simulation, "update")
    rows = set(point.files["data"].rows)
    assert rows_before(simulation, 40) <= rows <= rows_before(simulation, started_at(simulation, 2))
    assert started_at(simulation, 2) < 50


def test_only_the_last_sync_before_an_update_confirms_its_quick_hashes(monkeypatch):
    orders = []
    start = replication.SimDriver.start
    monkeypatch.setattr(replication.SimDriver, "start", lambda *e: orders.append(e[2]) or start(*e))
    run_site(DB, deploy(DB.with_update("2"), 40), until=60)
    syncs = [each for each in orders if isinstance(each, SendOrder)]
    before = [each for each in syncs if each.offer.snapshot.marks.revision == 1]
    assert [each for each in syncs if each.is_for_point] == [before[-1]]


@pytest.mark.parametrize("outage", ["kill", "full"])
def test_last_sync_becomes_the_point_if_the_standby_cannot_take_a_new_one(outage):
    injected = (fault(outage, "n2@35s-90s"), deploy(DB.with_update("2"), 45))
    simulation = run_site(DB, *injected, until=130)
    assert started_at(simulation, 2) <= 45 + 30
    (point,) = points(simulation, "update")
    assert rows_before(simulation, 22) <= {*point.files["data"].rows} <= rows_before(simulation, 35)
    (status,) = simulation.nodes["n1"].daemon.driver.coordinator.statuses()
    assert status.marked_lag >= 10


def test_retries_and_undos_keep_the_point_from_before_the_first_attempt():
    attempts = [DB.with_update(str(each)) if each % 2 else DB for each in range(1, 10)]
    edits = (deploy(each, 30 + 12 * index) for index, each in enumerate(attempts))
    kept = points(run_site(DB, *edits, until=145), "update")
    assert [each.point.revision for each in kept] == [2, 10]
    assert kept[0].point.series == kept[1].point.series


def test_replaced_standby_keeps_its_copy_from_before_an_update():
    away = standby(run_site(DB, devices=3, until=30))
    injected = (fault("kill", f"{away}@30s-250s"), deploy(DB.with_update("2"), 40))
    simulation = run_site(DB, *injected, devices=3, until=280)
    assert copy_on(simulation, away).taken_at < 30


@pytest.mark.parametrize("failover", MODES)
def test_promoted_point_replaces_the_original_in_use_and_sets_it_aside(failover):
    manifest = database(failover)
    simulation = run_site(manifest, deploy(manifest.with_update("2"), 30), until=60)
    (point,) = points(simulation, "update")
    node, newer = simulation.nodes["n2"], rows_on(simulation, "n1")
    coordinator = node.daemon.driver.coordinator
    (record,) = coordinator.records.values()
    while not coordinator.machines[record.unit.id].is_idle:
        simulation.run(simulation.kernel.now + 0.1)
    node.storage.copies[role_changes.staging_folder(record.unit)] = replace(point)
    source = VolumeVersion(kind="point", id=point.point.id)
    request = PromoteVolumeRequest(deployment="db", volume="data", source=source)
    coordinator.promote(request, (VolumeSpec(name="data"),))
    node.daemon.handle_desired_change()
    assert running(simulation.run(90)) == ["n1"]
    assert rows_on(simulation, "n1") & newer == set(point.files["data"].rows)
    assert newer <= rows_on(simulation, "n1", "data-diverged-1")
    assert diverged(simulation) == {"n1"}


def test_volume_of_a_removed_service_follows_a_failover_and_returns_with_the_service():
    both = replace(DB.with_service("queue", "messages"), together=True)
    injected = (deploy(DB, 30), fault("kill", "n1@60s-105s"), deploy(both, 100))
    simulation = run_site(both, *injected, until=145)
    assert writer(simulation, "messages") == "n2"
    assert missing_rows(simulation, "messages") == []


def test_two_services_can_be_joined_and_lose_their_replication_at_once():
    joined = replace(DB.with_service("queue", "messages"), together=True)
    edits = (deploy(replace(joined, together=False), 25), deploy(unreplicated(joined), 45))
    simulation = run_site(joined, *edits, until=80)
    assert missing_rows(simulation) == missing_rows(simulation, "messages") == []
    assert not simulation.nodes["n1"].daemon.driver.coordinator.decision.waits


@pytest.mark.parametrize("damage", ["vanish", "corrupt"])
def test_removing_replication_does_not_delete_the_only_good_copy(damage):
    manifest = database("none")
    injected = (fault(damage, "n1@40s-41s"), deploy(unreplicated(manifest), 60))
    simulation = run_site(manifest, *injected, until=220)
    assert rows_before(simulation, 28) <= simulation.nodes["n2"].storage.all_rows()
    assert simulation.oracle.violations == []


def test_boot_gets_its_point_even_if_the_disk_cannot_be_checked_at_first(monkeypatch):
    simulation = run_site(database("none"), fault("kill", "n1@40s-41s"), until=40.5)
    maintain = replication.SimDriver._maintain  # noqa: SLF001 - to inject a fault

    def fail_to_check(driver, unit, order):
        is_failing = isinstance(order, CheckOrder) and simulation.kernel.now < 90
        return OrderResult(problem="EIO") if is_failing else maintain(driver, unit, order)

    monkeypatch.setattr(replication.SimDriver, "_maintain", fail_to_check)
    assert running(simulation.run(89)) == ["n1"]
    assert len(points(simulation.run(110), "boot")) == 1


def test_primary_with_a_full_disk_keeps_syncing():
    injected = (fault("kill", "n1@30s-31s"), fault("full", "n1@45s"))
    assert copy_on(run_site(DB, *injected, until=100), "n2").taken_at > 85


def test_rename_in_a_group_after_a_takeover_lets_the_terms_settle():
    group = replace(DB.with_service("app"), together=True)
    injected = (fault("kill", "n1@30s"), deploy(group.with_renamed("db", "pg"), 60))
    simulation = run_site(group, *injected, until=70)
    assert max(each.term for each in simulation.nodes["n2"].daemon.agent.assigned.values()) <= 3


def test_migration_is_not_repeated_when_the_standby_boots_first():
    (db,) = DB.workloads
    job = generators.fake_workload("migrate", "available", 1, volumes=db.volumes, run=Run())
    manifest = replace(DB, workloads=(db, job), together=True)
    simulation = run_site(manifest, fault("kill", "n1@90s"), fault("kill", "n2@90s-95s"), until=420)
    assert running(simulation) == ["n2"]
    assert [each.node for each in simulation.container_runs if each.attempt] == ["n1"]


@pytest.mark.parametrize("failover", ["available", "strict"])
def test_rename_reaches_a_site_whose_takeover_the_hub_has_missed(failover):
    manifest = database(failover)
    simulation = run_site(
        manifest,
        *(faults.parse_link_cut(f"{each}-broker@29s-70s", NODES) for each in NODES),
        fault("kill", "n1@30s-95s"),
        deploy(manifest.with_renamed("db", "pg"), 31),
        devices=3,
        until=140,
    )
    assert [each.slot for each in simulation.container_runs if each.is_running] == ["db/pg.1"]
    assert all(30 - SYNC_LAG <= at <= 30 for at in missing_rows(simulation))
