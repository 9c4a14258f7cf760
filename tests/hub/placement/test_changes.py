"""Explaining why a replica moves to a device."""

import pytest

from hub.placement import changes
from hub.placement.assignments import AssignmentChanges
from tests.support import builders
from tests.support.builders import Device, enrolled, ledger_of, signed

N1, N2 = Device("n1"), Device("n2")


def rules(*, before=(), **workload) -> list[str]:
    """Return the rules by which the replica is placed on n2."""
    deployment = builders.deployment(workloads=(builders.workload(**workload),))
    ledger = ledger_of((*enrolled(N1, N2), *before))
    slots = {None: "web/web.1", "site": "web/web~home"}
    slot = slots.get(workload.get("every"), "web/web@n2")
    was = builders.assignment(N1, replicas=(builders.place("web/web.1"),))
    plan = AssignmentChanges(
        assignments=(builders.assignment(N2, replicas=(builders.place(slot),)),)
    )
    moved = changes.find_placement_changes(ledger, {N1.id: was}, {"web": deployment}, plan)
    return [each.rule for each in moved]


@pytest.mark.parametrize(
    ("workload", "rule"),
    [
        ({"every": "*"}, "runs on every device"),
        ({"every": "role=till"}, "runs on every device with role=till"),
        ({"every": "site"}, "one per site, fewest replicas among its devices"),
        ({}, "fewest replicas among the devices"),
        ({"sites": ("nowhere",)}, "n1: site home is not among nowhere"),
        ({"require": {"gpu": "1"}}, "n1: needs label gpu=1"),
    ],
)
def test_rule_quotes_the_manifest_or_the_eviction_cause(workload, rule):
    assert rules(**workload) == [rule]


def test_rule_names_a_revoked_device():
    gone = signed(builders.revocation(devices=(N1.id,)))
    assert rules(before=(gone,)) == ["n1 is revoked"]


def test_takeovers_are_not_listed_as_changes():
    place = builders.place("web/web.1")
    plan = AssignmentChanges(
        assignments=(builders.assignment(N2, replicas=(place,)),), taken_over={"web/web.1": None}
    )
    deployments = {"web": builders.deployment()}
    assert [
        *changes.find_placement_changes(ledger_of(enrolled(N1, N2)), {}, deployments, plan)
    ] == []
