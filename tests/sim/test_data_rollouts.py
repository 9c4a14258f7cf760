"""A replicated workload keeps its protection while a rollout of an edit is paused or undone."""

from dataclasses import replace

import pytest
from msgspec import structs

from edge.model import Run
from edge.rollout.shapes import Rollout, Wave
from edge.tools.sim import fleet, network
from tests.sim.data_helpers import SYNC_LAG, database, diverged, missing_rows, run_site, writer
from tests.support import builders

pytestmark = pytest.mark.long

DB = database()
GROUP = replace(DB.with_service("app"), together=True)
STRICT = database("strict")
MIGRATE = structs.replace(DB.workloads[0], name="migrate", run=Run(), health=None, replicate=None)
MIGRATED = replace(GROUP, workloads=(structs.replace(DB.workloads[0], needs=("migrate",)), MIGRATE))
EDITS = {
    "job-removed": (MIGRATED, DB),
    "rename": (DB, DB.with_renamed("db", "pg")),
    "strict-rename": (STRICT, STRICT.with_renamed("db", "pg")),
    "rename-in-group": (GROUP, GROUP.with_renamed("db", "pg")),
    "join": (DB, GROUP),
    "split": (GROUP, DB),
    "other-volume": (DB, DB.with_service("pg", "sales").without_service("db")),
}
KEEPING_THE_VOLUME = sorted(EDITS.keys() - {"other-volume"})


def roll_out(edit, *, healthy_for=3600.0):
    before, after = edit
    simulation = run_site(before, devices=3, until=30)
    document, _ = fleet.signed_deployment("db", after.workloads, 2, together=after.together)
    waves = (Wave(share=10_000),)
    rollout = Rollout(
        strategy="rolling", waves=waves, healthy_for=healthy_for, progress_deadline=7200.0
    )
    document = structs.replace(document, rollout=rollout, fallback=1)
    simulation.monitor.signed["db", 2] = document
    assert not simulation.hub.submit(fleet.sign_as_operator(document))
    return simulation.run(55)


def abort(simulation):
    order = builders.control(
        "db", 1, fleet=fleet.FLEET_NAME, issued_at=fleet.SIM_START_TIME, action="abort", target=2
    )
    assert not simulation.hub.submit(fleet.sign_as_operator(order))
    return simulation


def assert_fails_over(simulation, manifest=None):
    first = writer(simulation.run(90))
    assert (missing_rows(simulation), diverged(simulation)) == ([], set())
    simulation.nodes[first].cut_power()
    assert writer(simulation.run(140)) != first
    assert min(missing_rows(simulation), default=90) >= 90 - SYNC_LAG
    assert simulation.oracle.violations == []
    if manifest:
        slots = sorted(each.slot for each in simulation.container_runs if each.is_running)
        assert slots == sorted(f"db/{each.name}.1" for each in manifest.workloads if not each.run)


@pytest.mark.parametrize("edit", EDITS)
def test_rolled_back_revision_fails_over_with_its_data(edit):
    assert_fails_over(abort(roll_out(EDITS[edit])), EDITS[edit][0])


@pytest.mark.parametrize("edit", KEEPING_THE_VOLUME)
def test_workload_fails_over_with_its_data_during_the_rollout(edit):
    assert_fails_over(roll_out(EDITS[edit]))


@pytest.mark.parametrize("edit", KEEPING_THE_VOLUME)
def test_only_the_new_revision_fails_over_after_the_rollout(edit):
    assert_fails_over(roll_out(EDITS[edit], healthy_for=5.0), EDITS[edit][1])


def test_rolled_back_strict_replica_stops_without_its_lease():
    simulation = abort(roll_out(EDITS["strict-rename"])).run(90)
    first = writer(simulation)
    others = [network.HUB, network.BROKER, *(each for each in simulation.nodes if each != first)]
    simulation.network.cut_links(network.links_between_groups([first], others))
    assert writer(simulation.run(140)) != first


def test_rolled_back_replica_without_failover_is_drained_with_its_data():
    pinned = database("none")
    simulation = abort(roll_out((pinned, pinned.with_renamed("db", "pg")))).run(70)
    simulation.operator.set_drained("n1", is_drained=True)
    assert writer(simulation.run(100)) != "n1"
    assert missing_rows(simulation) == []


def test_unreplicated_workload_runs_again_after_a_rollback_of_its_rename_and_replication():
    plain = replace(DB, workloads=(structs.replace(DB.workloads[0], replicate=None),))
    simulation = abort(roll_out((plain, DB.with_renamed("db", "pg")))).run(120)
    assert [each.slot for each in simulation.container_runs if each.is_running] == ["db/db.1"]
    assert missing_rows(simulation) == []
