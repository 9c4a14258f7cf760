from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from edge.documents import Assignment
from edge.model import Run
from edge.names import NodeName, Slot
from hub.fleet.devices import DeviceStatus
from hub.placement import assignments
from hub.placement.assignments import AssignmentChanges
from hub.placement.inputs import DesiredPlacement, ReplicaOwner
from tests.support import builders
from tests.support.builders import Device, enrolled, ledger_of
from tests.support.fleets import current_placement, desired, places_of, received_report, statuses_of

DEVICES = tuple(Device(f"n{n}") for n in (1, 2, 3))
N1, N2, _ = DEVICES
FLEET = statuses_of(ledger_of(enrolled(*DEVICES)), *DEVICES)
WEB = builders.deployment(workloads=(builders.workload(replicas=9),))
AVAILABLE = builders.deployment(workloads=(builders.workload(replicas=9, failover="available"),))
ON_N1 = builders.assignment(N1, seq=4, replicas=(builders.place("web/web.1"),))


def test_first_assignment_starts_at_sequence_and_term_one() -> None:
    plan = assignments.compute_assignment_changes(
        desired(WEB, web_1="n1"), current_placement(FLEET)
    )
    (signed,) = plan.assignments
    assert (signed.node, signed.seq) == ("n1", 1)
    assert signed.replicas == (builders.place("web/web.1", term=1),)
    assert plan.slot_owners == {"web/web.1": ReplicaOwner(node=NodeName("n1"), term=1)}


def test_unchanged_assignment_is_not_signed_again() -> None:
    owners = {Slot("web/web.1"): ReplicaOwner(node=NodeName("n1"), term=1)}
    before = current_placement(FLEET, ON_N1, slot_owners=owners)
    assert (
        assignments.compute_assignment_changes(desired(WEB, web_1="n1"), before)
        == AssignmentChanges()
    )


def test_newer_revision_keeps_slot_and_term() -> None:
    newer = builders.deployment(version=2, workloads=WEB.workloads)
    plan = assignments.compute_assignment_changes(
        desired(newer, web_1="n1"), current_placement(FLEET, ON_N1)
    )
    (signed,) = plan.assignments
    assert signed.seq == 5
    assert signed.replicas == (builders.place("web/web.1", 2, term=1),)


def test_moving_a_slot_raises_its_term_by_one() -> None:
    owners = {Slot("web/web.1"): ReplicaOwner(node=NodeName("n1"), term=6)}
    fleet = {**FLEET, "n1": replace(FLEET["n1"], scheduling="drained")}
    plan = assignments.compute_assignment_changes(
        desired(WEB, web_1="n2"), current_placement(fleet, ON_N1, slot_owners=owners)
    )
    given_to = places_of(plan.assignments)
    assert given_to["n1"] == ()
    assert given_to["n2"][0].term == 7


def test_moved_job_carries_its_finished_runs() -> None:
    job = builders.workload(replicas=9, run=Run())
    migrate = builders.deployment(workloads=(job,))
    done = builders.status("web/web.1", state="done", ended=1)
    fleet = {**FLEET, "n1": n1_status(replicas=(done,))}
    assert not assignments.compute_assignment_changes(
        desired(migrate, web_1="n1"), current_placement(fleet, ON_N1)
    ).assignments
    fleet["n1"] = replace(fleet["n1"], scheduling="drained")
    plan = assignments.compute_assignment_changes(
        desired(migrate, web_1="n2"), current_placement(fleet, ON_N1)
    )
    (place,) = places_of(plan.assignments)["n2"]
    assert place.ended == 1


def n1_status(**changes: object) -> DeviceStatus:
    """Return the status of n1 with a report that has these fields."""
    return replace(FLEET["n1"], latest=received_report(N1, **changes))


def test_unassigned_slot_keeps_its_term() -> None:
    owners = {Slot("web/web.1"): ReplicaOwner(node=NodeName("n1"), term=6)}
    plan = assignments.compute_assignment_changes(
        desired(WEB, web_1="n2"), current_placement(FLEET, slot_owners=owners)
    )
    assert places_of(plan.assignments)["n2"][0].term == 7


def test_replica_does_not_move_without_a_cause() -> None:
    """The device would refuse to stop it, so there would be two copies."""
    plan = assignments.compute_assignment_changes(
        desired(WEB, web_1="n2"), current_placement(FLEET, ON_N1)
    )
    assert plan.assignments == ()


def test_unplaced_replica_stays_assigned() -> None:
    assert (
        assignments.compute_assignment_changes(
            desired(WEB), current_placement(FLEET, ON_N1)
        ).assignments
        == ()
    )


def test_deleted_deployment_empties_the_assignment() -> None:
    plan = assignments.compute_assignment_changes(desired(), current_placement(FLEET, ON_N1))
    assert places_of(plan.assignments) == {"n1": ()}


def test_drained_node_keeps_an_available_replica_until_its_successor_is_healthy() -> None:
    fleet = {**FLEET, "n1": replace(FLEET["n1"], scheduling="drained")}
    first = assignments.compute_assignment_changes(
        desired(AVAILABLE, web_1="n2"), current_placement(fleet, ON_N1)
    )
    assert first.is_handing_over
    assert list(places_of(first.assignments)) == ["n2"]
    healthy = received_report(N2, replicas=(builders.status("web/web.1"),))
    fleet["n2"] = replace(fleet["n2"], latest=healthy)
    after = current_placement(fleet, ON_N1, *first.assignments, slot_owners=first.slot_owners)
    then = assignments.compute_assignment_changes(desired(AVAILABLE, web_1="n2"), after)
    assert places_of(then.assignments) == {"n1": ()}
    assert not then.is_handing_over


def test_hub_follows_a_handover_between_devices() -> None:
    fleet = {**FLEET, "n1": replace(FLEET["n1"], scheduling="drained")}
    wanted = desired(AVAILABLE, web_1="n3")
    slot = Slot("web/web.1")
    first = assignments.compute_assignment_changes(
        wanted, current_placement(fleet, ON_N1, handed_over=frozenset({slot}))
    )
    assert (first.assignments, first.is_handing_over) == ((), True)
    taken = {slot: (NodeName("n2"), builders.place(slot, term=2))}
    then = assignments.compute_assignment_changes(
        desired(AVAILABLE, web_1="n2"),
        current_placement(fleet, ON_N1, slot_owners=first.slot_owners, taken_over=taken),
    )
    assert places_of(then.assignments) == {"n2": (builders.place(slot, term=2),)}
    assert then.is_handing_over
    healthy = received_report(N2, replicas=(builders.status(slot, term=2),))
    fleet["n2"] = replace(fleet["n2"], latest=healthy)
    after = current_placement(fleet, ON_N1, *then.assignments, slot_owners=then.slot_owners)
    last = assignments.compute_assignment_changes(desired(AVAILABLE, web_1="n2"), after)
    assert places_of(last.assignments) == {"n1": ()}


def test_revoked_device_gets_no_assignment() -> None:
    fleet = {**FLEET, "n1": replace(FLEET["n1"], is_revoked=True)}
    plan = assignments.compute_assignment_changes(
        desired(WEB, web_1="n2"), current_placement(fleet, ON_N1)
    )
    assert list(places_of(plan.assignments)) == ["n2"]


def test_new_generation_causes_new_assignments() -> None:
    plan = assignments.compute_assignment_changes(
        desired(WEB, generation=2, web_1="n1"), current_placement(FLEET, ON_N1)
    )
    assert plan.assignments[0].counter == (2, 1, 5)


def test_sequence_number_of_a_lost_assignment_is_not_reused() -> None:
    before = current_placement(FLEET, seq_floors={N1.id: 41})
    plan = assignments.compute_assignment_changes(desired(WEB, web_1="n1"), before)
    assert plan.assignments[0].seq == 42


def test_replica_limit_prefers_replicas_already_assigned() -> None:
    many = builders.deployment(workloads=(builders.workload(replicas=2000),))
    places = {Slot(f"web/web.{n}"): NodeName("n1") for n in range(1, 1500)}
    last = builders.assignment(N1, replicas=(builders.place("web/web.1400"),))
    wanted = DesiredPlacement(deployments={"web": many}, places=places, generation=1)
    plan = assignments.compute_assignment_changes(wanted, current_placement(FLEET, last))
    replicas = places_of(plan.assignments)["n1"]
    assert len(replicas) == assignments.MAX_REPLICAS_PER_DEVICE
    assert "web/web.1400" in {each.slot for each in replicas}


def test_highest_term_owns_a_slot_during_a_handover() -> None:
    on_n2 = builders.assignment(N2, replicas=(builders.place("web/web.1", term=2),))
    assert assignments.owners_by_replica([ON_N1, on_n2], {}) == {"web/web.1": "n2"}


PLACES = st.dictionaries(
    st.integers(1, 9).map(lambda n: Slot(f"web/web.{n}")),
    st.sampled_from([NodeName(name) for name in FLEET]),
)
VERSIONS = st.integers(1, 3)


@given(st.lists(st.tuples(PLACES, VERSIONS), min_size=1, max_size=4))
def test_planning_converges_and_terms_never_decrease(
    steps: list[tuple[dict[Slot, NodeName], int]],
) -> None:
    last: dict[str, Assignment] = {}
    owners: dict[Slot, ReplicaOwner] = {}
    version = 0
    for places, step in steps:
        version += step
        deployment = builders.deployment(version=version, workloads=WEB.workloads)
        wanted = DesiredPlacement(deployments={"web": deployment}, places=places, generation=1)
        for _ in range(2):
            before = current_placement(FLEET, *last.values(), slot_owners=owners)
            plan = assignments.compute_assignment_changes(wanted, before)
            for slot, held in plan.slot_owners.items():
                assert slot not in owners or held.term == owners[slot].term + 1
            for each in plan.assignments:
                assert each.device not in last or each.seq == last[each.device].seq + 1
            owners |= plan.slot_owners
            last |= {each.device: each for each in plan.assignments}
        assert (
            assignments.compute_assignment_changes(
                wanted, current_placement(FLEET, *last.values(), slot_owners=owners)
            )
            == AssignmentChanges()
        )
        assert assignments.owners_by_replica(last.values(), owners) == places


BEFORE = builders.deployment()
NEWER = builders.deployment(version=2, fallback=1)
HELD = builders.assignment(N1, replicas=(builders.place("web/web.1"),))


def in_rollout(places: dict[Slot, NodeName], **versions: int) -> DesiredPlacement:
    """Return a rollout of revision 2; ``web_1=2`` gives slot web.1 revision 2."""
    return DesiredPlacement(
        deployments={"web": NEWER},
        previous={"web": BEFORE},
        rolling=frozenset({"web"}),
        places=places,
        versions={Slot(f"web/web.{each[4:]}"): v for each, v in versions.items()},
        generation=1,
    )


def test_rollout_sets_the_revision_of_each_slot() -> None:
    places = {Slot(f"web/web.{n}"): NodeName(f"n{n}") for n in (1, 2)}
    many = builders.deployment(version=2, workloads=(builders.workload(replicas=2),))
    wanted = replace(in_rollout(places, web_1=1, web_2=0), deployments={"web": many})
    plan = assignments.compute_assignment_changes(wanted, current_placement(FLEET))
    assert places_of(plan.assignments) == {"n1": (builders.place("web/web.1", 1),)}
    assert dict(plan.deferred) == {"web/web.2": "n2"}
    assert not plan.is_handing_over


def test_slot_moves_only_when_the_rollout_reaches_it() -> None:
    owners = {Slot("web/web.1"): ReplicaOwner(node=NodeName("n1"), term=1)}
    current = current_placement(FLEET, HELD, slot_owners=owners)
    there = {Slot("web/web.1"): NodeName("n2")}
    far = builders.deployment(version=2, workloads=(builders.workload(sites=("x",)),))
    wanted = replace(in_rollout(there, web_1=1), deployments={"web": far})
    assert assignments.compute_assignment_changes(wanted, current).assignments == ()
    moved = assignments.compute_assignment_changes(
        replace(wanted, versions={Slot("web/web.1"): 2}), current
    )
    assert places_of(moved.assignments) == {
        "n1": (),
        "n2": (builders.place("web/web.1", 2, term=2),),
    }


def test_newer_revision_alone_moves_nothing_during_a_rollout() -> None:
    current = current_placement(FLEET, HELD)
    assert assignments.minimise_moves(in_rollout({Slot("web/web.1"): NodeName("n2")}), current) == {
        "web/web.1": "n1"
    }


def test_removed_slot_stays_until_the_rollout_is_over() -> None:
    """A rollback would need it."""
    current = current_placement(FLEET, HELD)
    other = builders.deployment(version=2, workloads=(builders.workload("other"),))
    wanted = replace(in_rollout({}), deployments={"web": other})
    assert assignments.minimise_moves(wanted, current) == {"web/web.1": "n1"}
    assert assignments.minimise_moves(replace(wanted, previous={}), current) == {}
