"""Takeovers when the site plan does not list a slot, or its owner is unknown."""

from node.failover.owners import ReplicaOwner
from tests.node.failover.inputs import HOLDER, SLOT, after, failover, kinds, site_input, view


def test_slot_missing_from_the_site_plan_is_not_taken_over() -> None:
    """The hub has moved it to another site."""
    inputs = site_input(view("dead", "alive"), planned={}, has_plan=True)
    machine = failover()
    machine.ownership.owners[SLOT] = ReplicaOwner(device=HOLDER, term=1)
    outcome = after(machine, inputs, 100.0, 110.0, 160.0)
    assert not outcome.owned
    assert not kinds(outcome)


def test_slot_of_a_listed_but_unknown_device_is_not_taken_over() -> None:
    """A restored disk may lack that device's documents."""
    machine, seen = failover(), view("alive")
    machine.ownership.owners[SLOT] = ReplicaOwner(device="d-9", term=1)
    planned = {SLOT: ("d-9", 1)}
    named = site_input(seen, planned=planned, listed=frozenset({"d-9"}))
    assert not after(machine, named, 100.0, 120.0).owned
    gone = site_input(seen, planned=planned)
    assert after(machine, gone, 140.0, 150.0).owned == {SLOT: 2}
