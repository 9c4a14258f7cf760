"""Validation of the hub's assignment against the operator's signed limits."""

from hypothesis import given
from hypothesis import strategies as st
from msgspec import structs
from msgspec.structs import replace

from edge.model import Scale
from edge.rollout.shapes import Window
from node.desired.decide import DesiredState
from node.desired.stages.update_holds import WINDOW_HOLD, BlockedUpdate
from node.rollout.limits import LocalDevice, PlacementRules, ReplicaOwnership
from node.rollout.revision_rules import RolloutGates
from tests.support import builders as a
from tests.support.decisions import desired_state, takeover_revision
from tests.support.stateful import backup, database

N1 = a.Device("n1")
HERE = LocalDevice(name="n1", site="home", labels={"role": "sensor"})
WEB = {"web": a.deployment("web", workloads=(a.workload("web", replicas=3),))}
WEB2 = {"web": a.deployment("web", 2, workloads=(a.workload("web", replicas=3),))}


def signed_limits(deployments, status, revisions=frozendict()) -> PlacementRules:
    return PlacementRules(deployments=deployments, device=status, revisions=revisions)


def assignment(*places: object) -> a.Assignment:
    return a.assignment(N1, replicas=tuple(places))


def reasons(result: DesiredState) -> list[str]:
    return [refused.reason for refused in result.refused]


def test_signed_and_assigned_replica_runs():
    result = desired_state({}, assignment(a.place("web/web.1")), signed_limits(WEB, HERE))
    assert result.places == {"web/web.1": a.place("web/web.1")}
    assert not result.refused


def test_refuses_a_slot_without_a_signed_deployment():
    result = desired_state({}, assignment(a.place("web/web.1")), signed_limits({}, HERE))
    assert (dict(result.places), reasons(result)) == ({}, ["out-of-limits"])


def test_refuses_more_replicas_than_signed():
    result = desired_state({}, assignment(a.place("web/web.4")), signed_limits(WEB, HERE))
    assert (dict(result.places), reasons(result)) == ({}, ["out-of-limits"])


def test_refuses_a_slot_of_another_workload():
    wrong = a.place("web/web.1", workload="other")
    result = desired_state({}, assignment(wrong), signed_limits(WEB, HERE))
    assert reasons(result) == ["out-of-limits"]


def test_refuses_a_slot_if_a_required_label_is_missing():
    limited = {"web": a.deployment(workloads=(a.workload(require={"gpu": "yes"}),))}
    result = desired_state({}, assignment(a.place("web/web.1")), signed_limits(limited, HERE))
    assert reasons(result) == ["out-of-limits"]


def test_refuses_a_slot_outside_the_signed_sites():
    limited = {"web": a.deployment(workloads=(a.workload(sites=("lab",)),))}
    result = desired_state({}, assignment(a.place("web/web.1")), signed_limits(limited, HERE))
    assert reasons(result) == ["out-of-limits"]


def test_per_device_slot_runs_only_on_its_node():
    every = {"web": a.deployment(workloads=(a.workload(every="role=sensor"),))}
    places = (a.place("web/web@n1"), a.place("web/web@n2"))
    result = desired_state({}, assignment(*places), signed_limits(every, HERE))
    assert list(result.places) == ["web/web@n1"]
    assert reasons(result) == ["out-of-limits"]


def test_refuses_a_numbered_slot_of_a_per_device_workload():
    everywhere = {"web": a.deployment(workloads=(a.workload(every="*"),))}
    result = desired_state({}, assignment(a.place("web/web.1")), signed_limits(everywhere, HERE))
    assert (result.places, reasons(result)) == ({}, ["out-of-limits"])


def test_label_change_also_removes_an_older_revision():
    """A hub must not keep it running against its limits by assigning nothing new."""
    workload = a.workload(every="role=sensor")
    old, new = (a.deployment("web", each, workloads=(workload,)) for each in (1, 2))
    current = {"web/web@n1": a.place("web/web@n1")}
    revisions = {("web", 1): old, ("web", 2): new}
    bare = LocalDevice(name="n1", site="home", labels={})
    assert not desired_state(current, None, signed_limits({"web": new}, bare, revisions)).places
    assert (
        desired_state(current, None, signed_limits({"web": new}, HERE, revisions)).places == current
    )
    assert desired_state(current, None, signed_limits({"web": new}, bare)).places == current


def test_emptied_assignment_removes_nothing():
    current = {"web/web.1": a.place("web/web.1")}
    result = desired_state(current, assignment(), signed_limits(WEB, HERE))
    assert (result.places, reasons(result)) == (current, ["takes-away"])


def test_tombstone_removes_a_replica_without_an_assignment():
    current = {"web/web.1": a.place("web/web.1")}
    assert not desired_state(current, None, signed_limits({}, HERE)).places


def test_newer_revision_lets_the_hub_move_a_replica():
    current = {"web/web.1": a.place("web/web.1")}
    result = desired_state(current, assignment(), signed_limits(WEB2, HERE))
    assert not result.places
    assert not result.refused


def test_newer_revision_changes_nothing_until_it_is_assigned():
    current = {"web/web.1": a.place("web/web.1")}
    assert desired_state(current, None, signed_limits(WEB2, HERE)).places == current


def test_refuses_an_older_revision():
    current = {"web/web.1": a.place("web/web.1", 2)}
    result = desired_state(current, assignment(a.place("web/web.1", 1)), signed_limits(WEB2, HERE))
    assert (result.places, reasons(result)) == (current, ["out-of-limits"])


def test_drained_node_releases_its_replicas():
    current = {"web/web.1": a.place("web/web.1")}
    drained = LocalDevice(name="n1", site="home", labels={}, scheduling="drained")
    assert not desired_state(current, assignment(), signed_limits(WEB, drained)).places


def test_revoked_device_runs_nothing():
    current = {"web/web.1": a.place("web/web.1")}
    revoked = LocalDevice(name="n1", site="home", labels={}, is_revoked=True)
    assert not desired_state(
        current, assignment(a.place("web/web.1")), signed_limits(WEB, revoked)
    ).places


def test_device_awaiting_approval_runs_nothing():
    waiting = LocalDevice(name="n1", site="home", labels={}, is_ready=False)
    assert not desired_state(
        {}, assignment(a.place("web/web.1")), signed_limits(WEB, waiting)
    ).places


def test_slots_stay_without_an_assignment():
    current = {"web/web.1": a.place("web/web.1")}
    assert desired_state(current, None, signed_limits(WEB, HERE)).places == current


STAGED = a.deployment(
    "web", 2, workloads=(a.workload("web", replicas=3),), rollout=a.rollout(), fallback=1
)
STAGED2 = {"web": STAGED}
BOTH = {("web", 1): WEB["web"], ("web", 2): STAGED}
LATER_WAVE = LocalDevice(name="n9", site="home", labels={})
CURRENT = {"web/web.1": a.place("web/web.1")}


def with_gates(here: LocalDevice, **failed: object) -> LocalDevice:
    return replace(here, rollout_gates=RolloutGates(**failed))


def test_first_wave_gets_the_newest_revision():
    offered = assignment(a.place("web/web.1", 2))
    result = desired_state(CURRENT, offered, signed_limits(STAGED2, HERE, BOTH))
    assert result.places == {"web/web.1": a.place("web/web.1", 2)}


def test_later_wave_keeps_its_revision_without_health_proofs():
    offered = assignment(a.place("web/web.1", 2), a.place("web/web.2", 2))
    result = desired_state(CURRENT, offered, signed_limits(STAGED2, LATER_WAVE, BOTH))
    assert (result.places, reasons(result)) == (CURRENT, ["out-of-limits"] * 2)


def test_rollback_revision_is_accepted_only_if_it_is_stored():
    offered = assignment(a.place("web/web.1", 1))
    result = desired_state({}, offered, signed_limits(STAGED2, LATER_WAVE, BOTH))
    assert result.places == CURRENT
    result = desired_state({}, offered, signed_limits(STAGED2, LATER_WAVE, {("web", 2): STAGED}))
    assert (dict(result.places), reasons(result)) == ({}, ["out-of-limits"])


def test_current_revision_is_accepted_with_a_new_term():
    offered = assignment(a.place("web/web.1", 1, term=4))
    result = desired_state(CURRENT, offered, signed_limits(STAGED2, LATER_WAVE, BOTH))
    assert result.places["web/web.1"].term == 4
    assert not result.refused
    lost = desired_state(CURRENT, offered, signed_limits(STAGED2, LATER_WAVE))
    assert lost.places["web/web.1"].version == 1


def test_rollback_needs_a_failed_revision():
    current = {"web/web.1": a.place("web/web.1", 2)}
    offered = assignment(a.place("web/web.1", 1))
    result = desired_state(current, offered, signed_limits(STAGED2, HERE, BOTH))
    assert (result.places, reasons(result)) == (current, ["out-of-limits"])
    failed = with_gates(HERE, failed_revisions=frozenset({("web", 2)}))
    assert desired_state(current, offered, signed_limits(STAGED2, failed, BOTH)).places == CURRENT


def test_rollback_may_remove_a_slot_that_the_older_revision_lacks():
    one = {("web", 1): a.deployment(), ("web", 2): STAGED}
    current = {slot: a.place(slot, 2) for slot in ("web/web.1", "web/web.2")}
    offered = assignment(a.place("web/web.1", 1))
    result = desired_state(current, offered, signed_limits(STAGED2, HERE, one))
    assert set(result.places) == set(current)
    failed = with_gates(HERE, failed_revisions=frozenset({("web", 2)}))
    assert desired_state(current, offered, signed_limits(STAGED2, failed, one)).places == CURRENT


def test_rollback_may_remove_a_slot_that_the_older_revision_places_elsewhere():
    gpu = a.workload("web", replicas=3, require={"gpu": "yes"})
    narrow = {("web", 1): a.deployment(workloads=(gpu,)), ("web", 2): STAGED}
    current = {"web/web.1": a.place("web/web.1", 2)}
    result = desired_state(current, assignment(), signed_limits(STAGED2, HERE, narrow))
    assert (result.places, reasons(result)) == (current, ["takes-away"])
    failed = with_gates(HERE, failed_revisions=frozenset({("web", 2)}))
    assert desired_state(current, assignment(), signed_limits(STAGED2, failed, narrow)).places == {}


def test_update_outside_its_window_is_deferred():
    rollout = a.rollout(window=Window(opens="0 3 * * *", lasts=3_600.0))
    newest = structs.replace(STAGED, rollout=rollout)
    wanted = a.place("web/web.1", 2)
    limits = signed_limits({"web": newest}, with_gates(HERE, at=0.0), BOTH)
    result = desired_state(CURRENT, assignment(wanted), limits)
    assert (result.places, result.refused) == (CURRENT, ())
    assert result.held_updates == {"web/web.1": BlockedUpdate(wanted, WINDOW_HOLD)}


def test_takeover_runs_the_revision_of_the_previous_owner():
    slot = "web/web.1"
    ownership = ReplicaOwnership(ours={slot: 3}, versions={slot: 1})
    standby = replace(HERE, ownership=ownership)
    result = desired_state({}, None, signed_limits(STAGED2, standby, BOTH))
    assert result.places == {slot: a.place(slot, 1, term=3)}
    assert takeover_revision(slot, signed_limits(STAGED2, standby, BOTH)) == 1
    assert takeover_revision(slot, signed_limits(STAGED2, HERE, BOTH)) == 2
    assert takeover_revision(slot, signed_limits({}, HERE)) == 0


slots = st.sampled_from(["web/web.1", "web/web.2", "web/web.3", "web/web.4"])
places = st.builds(a.place, slots, st.integers(1, 3))


@given(st.lists(places, max_size=4), st.lists(places, max_size=4))
def test_hub_cannot_start_or_stop_replicas_beyond_the_signed_limits(before, offered):
    current = {each.slot: each for each in before if each.version == 2}
    result = desired_state(current, assignment(*offered), signed_limits(WEB2, HERE))
    allowed = {"web/web.1", "web/web.2", "web/web.3"}
    assert all(each.version == 2 for each in result.places.values())
    assert set(result.places) <= allowed
    assert {slot for slot in current if slot in allowed} <= set(result.places)


@given(st.lists(places, max_size=4), st.lists(places, max_size=4))
def test_applying_an_assignment_is_idempotent(before, offered):
    current = {each.slot: each for each in before}
    once = desired_state(current, assignment(*offered), signed_limits(WEB2, HERE))
    assert desired_state(once.places, assignment(*offered), signed_limits(WEB2, HERE)).places == (
        once.places
    )


@given(st.lists(places, max_size=4), st.lists(places, max_size=4), st.booleans())
def test_applying_an_assignment_during_a_rollout_is_idempotent(before, offered, first):
    """And the hub alone cannot give a later wave the newest revision."""
    here = HERE if first else LATER_WAVE
    current = {each.slot: each for each in before}
    once = desired_state(current, assignment(*offered), signed_limits(STAGED2, here, BOTH))
    again = desired_state(once.places, assignment(*offered), signed_limits(STAGED2, here, BOTH))
    assert again.places == once.places
    if not first:
        had = {slot for slot, each in current.items() if each.version == 2}
        assert {s for s, each in once.places.items() if each.version == 2} <= had


def test_hub_scales_only_within_the_signed_range():
    web = a.workload("web", replicas=1, scale=Scale(max=2, cpu=70))
    signed = signed_limits({"web": a.deployment("web", workloads=(web,))}, HERE)
    current = {slot: a.place(slot) for slot in ("web/web.1", "web/web.2")}
    result = desired_state(current, assignment(a.place("web/web.3")), signed)
    assert [*result.places] == ["web/web.1"]
    assert reasons(result) == ["out-of-limits", "takes-away"]


def test_a_job_may_be_taken_away_only_to_follow_its_service():
    notes = signed_limits({"notes": a.deployment("notes", workloads=(backup(), database()))}, HERE)
    job, service = a.place("notes/backup.1"), a.place("notes/db.1")
    together = desired_state({job.slot: job, service.slot: service}, assignment(), notes)
    assert set(together.places) == {job.slot, service.slot}
    alone = desired_state({job.slot: job}, assignment(), notes)
    assert (alone.places, alone.refused) == ({}, ())


def test_hub_cannot_relabel_a_running_replica_as_one_of_another_deployment():
    running = {"web/web.1": a.place("web/web.1")}
    relabelled = replace(running["web/web.1"], deployment="other")
    rules = signed_limits({**WEB, "other": a.deployment("other", 2)}, HERE)
    for ahead in (False, True):
        result = desired_state(running, replace(assignment(relabelled), ahead=ahead), rules)
        assert (result.places, reasons(result)) == (running, ["out-of-limits"])


def test_hub_cannot_downgrade_a_replica_to_a_revision_that_once_failed_here():
    running = {"web/web.1": a.place("web/web.1", version=2)}
    gates = RolloutGates(failed_slots=frozenset({("web/web.1", 1)}))
    newest = {"web": replace(WEB2["web"], fallback=1)}
    rules = signed_limits(newest, replace(HERE, rollout_gates=gates), {("web", 1): WEB["web"]})
    result = desired_state(running, assignment(a.place("web/web.1")), rules)
    assert (result.places, reasons(result)) == (running, ["out-of-limits"])
