"""The planner names the container of a replica that gets new connections."""

import pytest
from msgspec.structs import replace

from node.containers.replica import RuntimeSnapshot
from node.reconcile.planner import PlannerInput, plan_container_actions
from tests.support.replicas import HEALTH, HOST, a_container, a_replica, a_workload

R1, R2, R3 = (
    a_replica(version=n, workload=a_workload(health=HEALTH, command=(str(n),)), starts_first=True)
    for n in (1, 2, 3)
)
C1, C2 = a_container(R1, 1), a_container(R2, 2)


class Passes:
    """Successive reconcile passes of one daemon."""

    def __init__(self):
        self.readiness = {}

    def backends(self, desired, verdicts, **fields):
        observed = PlannerInput(
            snapshot=RuntimeSnapshot(containers=tuple(verdicts)),
            verdicts={each.process_key: text for each, text in verdicts.items() if text},
            readiness=self.readiness,
            **fields,
        )
        plan = plan_container_actions(desired, observed, {}, HOST, 0.0)
        self.readiness = plan.readiness
        return {each for each in verdicts if each.name in plan.backends}


@pytest.mark.parametrize("is_new_daemon", [False, True])
def test_the_old_container_serves_from_the_pull_until_the_new_one_is_healthy(is_new_daemon):
    passes = Passes()
    if not is_new_daemon:
        assert passes.backends([R1], {C1: "healthy"}) == {C1}
    assert passes.backends([R2], {C1: None}) == {C1}
    assert passes.backends([R2], {C1: None, C2: "starting"}) == {C1}
    assert passes.backends([R2], {C1: None, C2: "healthy"}) == {C2}


def test_an_unhealthy_container_gets_no_connections_while_its_fix_is_pulled():
    passes = Passes()
    passes.backends([R1], {C1: "healthy"})
    assert not passes.backends([R1], {C1: "unhealthy"})
    assert not passes.backends([R2], {C1: None})


def test_the_old_container_serves_throughout_a_rollback():
    passes = Passes()
    passes.backends([R1], {C1: "healthy"})
    assert passes.backends([R2], {C1: None, C2: "unhealthy"}) == {C1}
    assert passes.backends([R1], {C1: None, C2: None}) == {C1}
    assert passes.backends([R1], {C1: "healthy", C2: None}) == {C1}


def test_blue_serves_until_the_promotion_and_never_afterwards():
    passes, both = Passes(), {C1: "healthy", C2: "healthy"}
    first = [replace(R1, is_blue=True), R2]
    assert passes.backends(first, both) == {C1}
    assert passes.backends(first, both, promoted=frozenset({R1.slot})) == {C2}
    assert passes.backends([replace(R2, is_blue=True), R3], both) == {C2}


def test_a_new_container_waits_for_its_health_check_only_if_it_has_one():
    assert not Passes().backends([R1], {C1: "starting"})
    container = a_container(plain := a_replica())
    assert Passes().backends([plain], {container: None}) == {container}
    assert not Passes().backends([plain], {replace(container, state="exited"): None})
