"""The revision at which a slot is taken over."""

from typing import Any

from msgspec.structs import replace

from node.failover.models import FailoverInput, LocalReplicaState
from node.failover.owners import OwnershipTable
from tests.node.failover import inputs


def claimed(version: int, **fields: Any) -> FailoverInput:
    """Return an input in which n2 claims the slot at a revision."""
    gossiped = {inputs.HOLDER: replace(inputs.claim(inputs.HOLDER, 1), version=version, **fields)}
    return inputs.site_input(
        inputs.view("alive", "alive", gossiped=gossiped), versions={inputs.SLOT: 1}
    )


def test_takeover_uses_the_revision_that_the_owner_claimed() -> None:
    machine = inputs.failover()
    machine.step(claimed(2), 100.0)
    dead = inputs.site_input(inputs.view("dead", "alive"), versions={inputs.SLOT: 1})
    outcome = inputs.after(machine, dead, 101.0, 110.0)
    assert outcome.owned == {inputs.SLOT: 2}
    assert outcome.versions == {inputs.SLOT: 2}


def test_takeover_uses_the_planned_revision_without_a_claim() -> None:
    dead = inputs.site_input(inputs.view("dead", "alive"), versions={inputs.SLOT: 1})
    assert inputs.after(inputs.failover(), dead, 100.0, 110.0).versions == {inputs.SLOT: 1}
    silent = inputs.site_input(inputs.view("dead", "alive"))
    assert inputs.after(inputs.failover(), silent, 100.0, 110.0).versions == {}


def test_takeover_waits_for_a_missing_rollback_target() -> None:
    machine = inputs.failover()
    dead = inputs.site_input(inputs.view("dead", "alive"), versions={inputs.SLOT: 1})
    lacking = replace(dead, missing_revisions=frozenset({("web", 1)}))
    outcomes = [machine.step(lacking, now) for now in (100.0, 110.0, 120.0)]
    assert not any(each.owned or each.claims for each in outcomes)
    assert [kind for each in outcomes for kind in inputs.kinds(each)] == ["homeless"]
    assert inputs.SLOT in outcomes[-1].unschedulable
    assert machine.step(dead, 121.0).owned == {inputs.SLOT: 2}


def test_device_does_not_take_over_a_replica_that_it_cannot_run() -> None:
    machine = inputs.failover()
    dead = inputs.site_input(inputs.view("dead", "alive"))
    outcome = inputs.after(
        machine, replace(dead, refused={inputs.SLOT: "revision 2 failed"}), 100.0, 110.0
    )
    assert not outcome.owned
    assert inputs.SLOT in outcome.unschedulable
    assert machine.step(dead, 111.0).owned == {inputs.SLOT: 2}


def test_updated_replica_does_not_need_the_rollback_target() -> None:
    missing = frozenset({("web", 1)})
    dead = inputs.site_input(
        inputs.view("dead", "alive"), versions={inputs.SLOT: 2}, missing_revisions=missing
    )
    assert inputs.after(inputs.failover(), dead, 100.0, 110.0).owned == {inputs.SLOT: 2}


def test_standby_knows_the_claimed_revision() -> None:
    """It pulls that image in advance."""
    outcome = inputs.after(inputs.failover(), claimed(2), 100.0)
    assert outcome.standby == (inputs.SLOT,)
    assert outcome.versions == {inputs.SLOT: 2}


def test_prepared_claim_does_not_set_the_revision() -> None:
    outcome = inputs.after(inputs.failover(), claimed(2, state="prepared"), 100.0)
    assert outcome.versions == {inputs.SLOT: 1}


def test_claim_has_the_running_revision() -> None:
    mine = inputs.site_input(inputs.view("alive"), assigned={inputs.SLOT: 1}, planned={})
    for version, gossiped in ((7, 7), (0, 1)):
        own = {inputs.SLOT: replace(inputs.RUNS, version=version)}
        outcome = inputs.after(inputs.failover(), replace(mine, local=own), 100.0)
        assert outcome.claims[inputs.SLOT].version == gossiped
    assert LocalReplicaState().version == 0


def test_revision_of_a_removed_slot_is_forgotten() -> None:
    table = OwnershipTable(versions={inputs.SLOT: 2})
    table.update_owner(inputs.SLOT, "d-a", 1)
    table.prune_removed_replicas(())
    assert table.versions == {}
