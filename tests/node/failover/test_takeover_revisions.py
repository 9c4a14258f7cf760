"""The revision at which a slot is taken over."""

from typing import Any

from msgspec.structs import replace

from node.failover.models import FailoverInput, LocalReplicaState
from node.failover.owners import OwnershipTable
from tests.node.failover import test_state_machine as t


def claimed(version: int, **fields: Any) -> FailoverInput:
    """Return an input in which n2 claims the slot at a revision."""
    gossiped = {t.HOLDER: replace(t.claim(t.HOLDER, 1), version=version, **fields)}
    return t.site_input(t.view("alive", "alive", gossiped=gossiped), versions={t.SLOT: 1})


def test_takeover_uses_the_revision_that_the_owner_claimed() -> None:
    machine = t.failover()
    machine.step(claimed(2), 100.0)
    dead = t.site_input(t.view("dead", "alive"), versions={t.SLOT: 1})
    outcome = t.after(machine, dead, 101.0, 110.0)
    assert outcome.owned == {t.SLOT: 2}
    assert outcome.versions == {t.SLOT: 2}


def test_takeover_uses_the_planned_revision_without_a_claim() -> None:
    dead = t.site_input(t.view("dead", "alive"), versions={t.SLOT: 1})
    assert t.after(t.failover(), dead, 100.0, 110.0).versions == {t.SLOT: 1}
    silent = t.site_input(t.view("dead", "alive"))
    assert t.after(t.failover(), silent, 100.0, 110.0).versions == {}


def test_takeover_waits_for_a_missing_rollback_target() -> None:
    machine = t.failover()
    dead = t.site_input(t.view("dead", "alive"), versions={t.SLOT: 1})
    lacking = replace(dead, missing_revisions=frozenset({("web", 1)}))
    outcomes = [machine.step(lacking, now) for now in (100.0, 110.0, 120.0)]
    assert not any(each.owned or each.claims for each in outcomes)
    assert [kind for each in outcomes for kind in t.kinds(each)] == ["homeless"]
    assert t.SLOT in outcomes[-1].unschedulable
    assert machine.step(dead, 121.0).owned == {t.SLOT: 2}


def test_device_does_not_take_over_a_replica_that_it_cannot_run() -> None:
    machine = t.failover()
    dead = t.site_input(t.view("dead", "alive"))
    outcome = t.after(machine, replace(dead, refused={t.SLOT: "revision 2 failed"}), 100.0, 110.0)
    assert not outcome.owned
    assert t.SLOT in outcome.unschedulable
    assert machine.step(dead, 111.0).owned == {t.SLOT: 2}


def test_updated_replica_does_not_need_the_rollback_target() -> None:
    missing = frozenset({("web", 1)})
    dead = t.site_input(t.view("dead", "alive"), versions={t.SLOT: 2}, missing_revisions=missing)
    assert t.after(t.failover(), dead, 100.0, 110.0).owned == {t.SLOT: 2}


def test_standby_knows_the_claimed_revision() -> None:
    """It pulls that image in advance."""
    outcome = t.after(t.failover(), claimed(2), 100.0)
    assert outcome.standby == (t.SLOT,)
    assert outcome.versions == {t.SLOT: 2}


def test_prepared_claim_does_not_set_the_revision() -> None:
    outcome = t.after(t.failover(), claimed(2, state="prepared"), 100.0)
    assert outcome.versions == {t.SLOT: 1}


def test_claim_has_the_running_revision() -> None:
    mine = t.site_input(t.view("alive"), assigned={t.SLOT: 1}, planned={})
    for version, gossiped in ((7, 7), (0, 1)):
        own = {t.SLOT: replace(t.RUNS, version=version)}
        outcome = t.after(t.failover(), replace(mine, local=own), 100.0)
        assert outcome.claims[t.SLOT].version == gossiped
    assert LocalReplicaState().version == 0


def test_revision_of_a_removed_slot_is_forgotten() -> None:
    table = OwnershipTable(versions={t.SLOT: 2})
    table.update_owner(t.SLOT, "d-a", 1)
    table.prune_removed_replicas(())
    assert table.versions == {}
