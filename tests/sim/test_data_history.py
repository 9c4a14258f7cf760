"""Which version of a volume is current after restored disks, manifest edits and power cuts."""

from dataclasses import replace

import pytest
from msgspec import structs

from edge.tools.sim import fleet, promotions
from edge.tools.sim.scenario.faults import SimFault
from tests.sim.data_helpers import (
    RESTORED_DISK,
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
    writer,
)

DB = database()
NEW_NAMES = ("cache", "redis")
"""One sorts before ``db``, and one after it."""


def compose(manifest):
    """Add a web service as a Compose file does, which also sets `together`."""
    return replace(manifest.with_service("web"), together=True)


def assert_only_last_sync_is_missing(simulation, lost_at, volume="data"):
    missing = missing_rows(simulation, volume)
    assert [at for at in missing if not lost_at - SYNC_LAG <= at <= lost_at] == []
    assert simulation.oracle.violations == []


def assert_nothing_is_missing(simulation, volume="data"):
    assert missing_rows(simulation, volume) == []
    assert diverged(simulation) == set()
    assert simulation.oracle.violations == []


def advised_devices(simulation):
    return {node for node, _ in promotions.printed_commands(simulation.hub).values()}


def follow_advice(simulation):
    simulation.promoter.run_printed_commands()
    simulation.run(simulation.kernel.now + 40)


def starts_after(simulation, at):
    return [each.node for each in simulation.container_runs if each.volumes and each.began_at > at]


@pytest.mark.parametrize(("failover", "copies"), [("available", 1), ("strict", 2)])
@pytest.mark.long
def test_restored_primary_yields_to_a_newer_copy(failover, copies):
    manifest = database(failover, copies=copies)
    simulation = run_site(manifest, *RESTORED_DISK, devices=copies + 1, until=160)
    assert_only_last_sync_is_missing(simulation, 80)


def test_primary_yields_if_its_disk_was_saved_while_it_ran():
    simulation = run_site(DB, *RESTORED_DISK[1:], until=160)
    assert_only_last_sync_is_missing(simulation, 80)


@pytest.mark.long
def test_restored_primary_without_failover_waits_for_a_promotion():
    simulation = run_site(database("none"), *RESTORED_DISK, until=130)
    assert starts_after(simulation, 80) == []
    assert advised_devices(simulation) == {"n2"}
    follow_advice(simulation)
    assert_only_last_sync_is_missing(simulation, 80)


@pytest.mark.parametrize("failover", ["none", "available"])
@pytest.mark.long
def test_restored_primary_starts_alone_and_the_newer_copy_is_set_aside_later(failover):
    standby_off = fault("kill", "n2@79s-440s")  # for longer than the wait after a boot
    simulation = run_site(database(failover), *RESTORED_DISK, standby_off, until=439)
    assert running(simulation) == ["n1"]
    newer = set(copy_on(simulation, "n2").files["data"].rows)
    assert running(simulation.run(520)) == ["n1"]
    assert rows_on(simulation, "n2", "data-diverged-1") == newer
    assert simulation.oracle.violations == []


@pytest.mark.long
def test_many_reboots_while_the_standby_is_off_do_not_make_its_copy_diverge():
    reboots = [fault("kill", f"n1@{at}s-{at + 1}s") for at in range(40, 1390, 30)]
    simulation = run_site(DB, fault("kill", "n2@35s-1400s"), *reboots, until=1470)
    assert len(starts_after(simulation, 40)) == len(reboots) == 45
    assert_nothing_is_missing(simulation)
    assert copy_on(simulation, "n2").taken_at > 1400


@pytest.mark.parametrize("name", NEW_NAMES)
@pytest.mark.long
def test_rename_drain_and_undo_lose_nothing(name):
    rename = deploy(DB.with_renamed("db", name), 30)
    simulation = run_site(DB, rename, fault("drain", "n1@60s-85s"), deploy(DB, 100), until=160)
    assert_nothing_is_missing(simulation)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (compose(DB), DB),
        (compose(database(max_lag=30.0)), database(max_lag=30.0)),
        (DB, compose(DB)),
    ],
    ids=["removed", "removed-longer-ago-than-max-lag", "added"],
)
@pytest.mark.long
def test_failover_uses_the_newest_copy_after_a_service_is_added_or_removed(before, after):
    simulation = run_site(before, deploy(after, 30), fault("kill", "n1@90s"), until=150)
    assert_only_last_sync_is_missing(simulation, 90)
    assert starts_after(simulation, 90) == ["n2"]
    assert diverged(simulation) == set()


@pytest.mark.parametrize("name", NEW_NAMES)
@pytest.mark.long
def test_printed_command_promotes_the_newest_copy_after_a_rename(name):
    manifest = database("none")
    simulation = run_site(
        manifest,
        deploy(manifest.with_renamed("db", name), 30),
        fault("kill", "n1@70s-245s"),
        SimFault(kind="promote", at=200),
        fault("kill", "n2@240s-245s"),
        until=239,
    )
    assert_only_last_sync_is_missing(simulation, 70)
    assert_only_last_sync_is_missing(simulation.run(320), 70)


@pytest.mark.parametrize("name", NEW_NAMES)
@pytest.mark.long
def test_undo_of_a_rename_keeps_the_writes_since_a_failover(name):
    rename = deploy(DB.with_renamed("db", name), 30)
    simulation = run_site(DB, rename, fault("kill", "n1@70s-140s"), deploy(DB, 130), until=190)
    assert_only_last_sync_is_missing(simulation, 70)
    assert [each.slot for each in simulation.container_runs if each.is_running] == ["db/db.1"]


@pytest.mark.parametrize("failover", ["none", "available"])
@pytest.mark.long
def test_renamed_workload_starts_from_the_copy_after_its_device_is_replaced(failover):
    manifest = database(failover, failover_after=300.0)
    rename = deploy(manifest.with_renamed("db", "redis"), 60)
    simulation = run_site(manifest, fault("kill", "n1@40s"), rename, until=80)
    simulation.replace_device("n1")
    follow_advice(simulation.run(140))
    assert_only_last_sync_is_missing(simulation, 40)


@pytest.mark.long
def test_device_that_learns_of_a_takeover_waits_for_the_later_owner():
    outages = (fault("kill", "n1@40s-101s"), fault("kill", "n2@100s-128s"))
    simulation = run_site(DB, *outages, until=128)
    assert starts_after(simulation, 40) == ["n2"]
    assert_only_last_sync_is_missing(simulation.run(200), 40)


@pytest.mark.long
def test_outdated_device_starts_only_when_promoted_even_after_a_reboot():
    outages = (fault("kill", each) for each in ("n1@40s-101s", "n2@100s", "n1@140s-141s"))
    simulation = run_site(DB, *outages, until=260)
    assert starts_after(simulation, 40) == ["n2"]
    follow_advice(simulation)
    assert running(simulation) == ["n1"]
    assert simulation.oracle.violations == []


@pytest.mark.long
def test_outdated_device_does_not_win_with_the_vote_of_a_witness():
    outages = (fault("kill", each) for each in ("n1@40s-101s", "n3@100s-101s", "n2@100s-135s"))
    simulation = run_site(database("strict"), *outages, devices=3, until=0)
    witness = simulation.hub.state.ledger.nodes[simulation.nodes["n3"].spec.id]
    cordoned = structs.replace(witness, version=witness.version + 1, scheduling="cordoned")
    assert not simulation.hub.submit(fleet.sign_as_operator(cordoned))
    assert starts_after(simulation.run(135), 40) == ["n2"]
    assert_only_last_sync_is_missing(simulation.run(210), 40)


@pytest.mark.parametrize("reboots", [0, 3])
@pytest.mark.long
def test_volume_that_a_power_cut_corrupted_does_not_replace_the_good_copy(reboots):
    later = (fault("kill", f"n1@{at}s-{at + 1}s") for at in (80, 110, 140)[:reboots])
    manifest = database(failover_after=300.0)
    simulation = run_site(manifest, fault("corrupt", "n1@40s-41s"), *later, until=41)
    good = set(copy_on(simulation, "n2").files["data"].rows)
    assert good <= simulation.run(180).nodes["n2"].storage.all_rows()
    assert simulation.oracle.violations == []


@pytest.mark.long
def test_volume_whose_files_vanished_is_neither_started_nor_synced():
    simulation = run_site(database(failover_after=300.0), fault("vanish", "n1@40s-41s"), until=41)
    good = copy_on(simulation, "n2").files["data"]
    assert starts_after(simulation.run(120), 40) == []
    assert copy_on(simulation, "n2").files["data"] == good
    report = simulation.hub.state.reports[simulation.nodes["n1"].spec.id].report
    assert [each.hold for each in report.data] == ["vanished"]
    assert advised_devices(simulation) == {"n2"}
    follow_advice(simulation)
    assert_only_last_sync_is_missing(simulation, 40)


@pytest.mark.parametrize("failover", ["none", "available"])
@pytest.mark.parametrize(
    "steps",
    [(False, True), (True, False), (True, False, True)],
    ids=["join", "split", "split-and-join"],
)
@pytest.mark.long
def test_two_replicated_services_keep_their_data_when_joined_or_split(failover, steps):
    pair = database(failover).with_service("queue", "messages")
    first, *later = (replace(pair, together=each) for each in steps)
    edits = (deploy(each, 30 + 30 * index) for index, each in enumerate(later))
    simulation = run_site(first, *edits, until=120)
    for volume in ("data", "messages"):
        assert_nothing_is_missing(simulation, volume)
    simulation.nodes[writer(simulation)].cut_power()
    simulation.run(250)
    if failover == "none":
        follow_advice(simulation)
    for volume in ("data", "messages"):
        assert_only_last_sync_is_missing(simulation, 120, volume)
    assert diverged(simulation) == set()
