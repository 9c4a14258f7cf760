"""The choice of the rollback revision."""

from msgspec.structs import replace

from edge.model import Failure
from node.rollout import failures, rollback
from node.rollout.bake_time import BakeState, BakeTracker
from node.rollout.blue_green import BlueReplica
from node.rollout.limits import LocalDevice, PlacementRules
from node.rollout.revision_rules import RolloutGates
from node.rollout.rollback import RollbackPolicy
from tests.support import builders as a
from tests.support.decisions import desired_state

SLOT = "web/web.1"
PLACE = a.place(SLOT, 3)


def failed(slot: str, version: int) -> dict[str, Failure]:
    failure = Failure(slot=slot, deployment="web", version=version)
    return {failures.failure_key(slot, version): failure}


def policy(state: BakeState, **revisions: int) -> RollbackPolicy:
    """Return the policy for these stored revisions: ``v3=2`` rolls back from 3 to 2."""
    stored = {
        ("web", int(name[1:])): a.deployment(
            "web", int(name[1:]), fallback=back, rollout=a.rollout()
        )
        for name, back in revisions.items()
    }
    newest = {"web": stored["web", 3]}
    gates = RolloutGates(failed_slots=BakeTracker(state=state).failed_replica_revisions)
    here = LocalDevice(name="n1", site="home", labels={}, rollout_gates=gates)
    signed_limits = PlacementRules(deployments=newest, device=here, revisions=stored)
    return RollbackPolicy(bake=BakeTracker(state=state), controls={}, limits=signed_limits)


def running_revision(state: BakeState, **revisions: int) -> int:
    """Return the revision that runs in a slot that was assigned revision 3."""
    given = policy(state, **revisions)
    assignment = a.assignment(a.Device("n1"), replicas=(PLACE,))
    return desired_state({}, assignment, given.limits, rollback_policy=given).places[SLOT].version


def test_rolls_back_to_the_signed_target_or_the_previous_revision():
    bad = BakeState(bad=failed(SLOT, 3), proved={SLOT: 2})
    assert running_revision(BakeState(), v3=2, v2=1) == 3
    assert running_revision(bad, v3=2, v2=1) == 2
    assert running_revision(BakeState(bad=failed(SLOT, 3), before={SLOT: 1}), v3=2, v1=0) == 1


def test_failed_first_start_is_not_rolled_back():
    assert running_revision(BakeState(bad=failed(SLOT, 3)), v3=2, v2=1) == 3


def test_failed_revision_stays_without_a_rollback_target():
    assert running_revision(BakeState(bad=failed(SLOT, 3)), v3=0) == 3


def test_blue_belongs_to_one_green_revision():
    state = BakeState(elders={SLOT: BlueReplica(version=2, beside=3)}, before={SLOT: 1})
    retained = rollback.rollback_targets({SLOT: PLACE}, state)
    assert [each.version for each in retained] == [1, 2]
    assert rollback.old_blue_green_replicas({SLOT: a.place(SLOT, 4)}, state) == ()


def test_a_failed_update_does_not_keep_a_revision_whose_label_was_removed():
    given = policy(BakeState(bad=failed(SLOT, 3)), v3=2, v2=1)
    old = a.deployment("web", 2, workloads=(a.workload(require={"gpu": "yes"}),))
    rules = replace(given.limits, revisions={**given.limits.revisions, ("web", 2): old})
    assignment = a.assignment(a.Device("n1"), replicas=(PLACE,))
    assert desired_state({SLOT: a.place(SLOT, 2)}, assignment, rules).places == {SLOT: PLACE}


def test_failed_first_revision_is_the_last_choice_for_a_rollback():
    state = BakeState(bad=failed(SLOT, 3) | failed(SLOT, 2), before={SLOT: 1})
    assert running_revision(state, v3=2, v2=0, v1=0) == 1
    assert running_revision(state, v3=2, v2=0) == 2
