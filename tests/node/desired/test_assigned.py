"""The share of a device: the operator's word and the hub's, and no more."""

from types import MappingProxyType

from hypothesis import given
from hypothesis import strategies as st
from msgspec import structs
from msgspec.structs import replace

from edge.model import Scale
from edge.rollout.shapes import Window
from node.desired import assigned
from node.rollout.limits import DeviceStatus, SignedLimits, SlotOwnership
from node.rollout.revision_rules import RolloutGates
from tests.support import builders as a
from tests.support.stateful import backup, database

N1 = a.Device("n1")
HERE = DeviceStatus(name="n1", site="home", labels={"role": "sensor"})
WEB = {"web": a.deployment("web", workloads=(a.workload("web", replicas=3),))}
WEB2 = {"web": a.deployment("web", 2, workloads=(a.workload("web", replicas=3),))}


def law(deployments, standing, revisions=MappingProxyType({})) -> SignedLimits:
    """Return what was signed, and whom it is applied to."""
    return SignedLimits(deployments=deployments, device=standing, revisions=revisions)


def assignment(*places: object) -> a.Assignment:
    """Return an assignment of these places to n1."""
    return a.assignment(N1, replicas=tuple(places))


def reasons(result: assigned.ValidatedAssignment) -> list[str]:
    """Return the names of the refusals."""
    return [refused.reason for refused in result.refused]


def test_both_words_together_start_a_replica():
    """A place in a held deployment, assigned by the hub, is run."""
    result = assigned.apply_assignment({}, assignment(a.place("web/web.1")), law(WEB, HERE))
    assert result.places == {"web/web.1": a.place("web/web.1")}
    assert not result.refused


def test_a_place_without_the_operators_deployment_is_refused():
    """The hub alone starts nothing."""
    result = assigned.apply_assignment({}, assignment(a.place("web/web.1")), law({}, HERE))
    assert (dict(result.places), reasons(result)) == ({}, ["out-of-limits"])


def test_more_replicas_than_signed_are_refused():
    """The fourth of three is the hub's invention."""
    result = assigned.apply_assignment({}, assignment(a.place("web/web.4")), law(WEB, HERE))
    assert (dict(result.places), reasons(result)) == ({}, ["out-of-limits"])


def test_a_slot_of_another_workload_is_refused():
    """The slot's name and the workload must agree."""
    wrong = a.place("web/web.1", workload="other")
    result = assigned.apply_assignment({}, assignment(wrong), law(WEB, HERE))
    assert reasons(result) == ["out-of-limits"]


def test_a_required_label_this_node_lacks_is_refused():
    """Labels are the operator's: the hub cannot place around them."""
    limited = {"web": a.deployment(workloads=(a.workload(require={"gpu": "yes"}),))}
    result = assigned.apply_assignment({}, assignment(a.place("web/web.1")), law(limited, HERE))
    assert reasons(result) == ["out-of-limits"]


def test_a_site_beyond_the_signed_ones_is_refused():
    """Sites limit as labels do."""
    limited = {"web": a.deployment(workloads=(a.workload(sites=("lab",)),))}
    result = assigned.apply_assignment({}, assignment(a.place("web/web.1")), law(limited, HERE))
    assert reasons(result) == ["out-of-limits"]


def test_an_every_slot_is_for_the_node_it_names():
    """The slot of another node is refused, our own is run."""
    every = {"web": a.deployment(workloads=(a.workload(every="role=sensor"),))}
    places = (a.place("web/web@n1"), a.place("web/web@n2"))
    result = assigned.apply_assignment({}, assignment(*places), law(every, HERE))
    assert list(result.places) == ["web/web@n1"]
    assert reasons(result) == ["out-of-limits"]


def test_a_numbered_slot_is_none_of_a_workload_of_every_device():
    """It would be one too many."""
    everywhere = {"web": a.deployment(workloads=(a.workload(every="*"),))}
    result = assigned.apply_assignment({}, assignment(a.place("web/web.1")), law(everywhere, HERE))
    assert (result.places, reasons(result)) == ({}, ["out-of-limits"])


def test_a_relabelled_node_ends_an_older_revision_too():
    """A hub that hands out nothing new cannot keep it running against its limits."""
    workload = a.workload(every="role=sensor")
    old, new = (a.deployment("web", each, workloads=(workload,)) for each in (1, 2))
    held = {"web/web@n1": a.place("web/web@n1")}
    revisions = {("web", 1): old, ("web", 2): new}
    bare = DeviceStatus(name="n1", site="home", labels={})
    assert not assigned.apply_assignment(held, None, law({"web": new}, bare, revisions)).places
    assert assigned.apply_assignment(held, None, law({"web": new}, HERE, revisions)).places == held
    assert assigned.apply_assignment(held, None, law({"web": new}, bare)).places == held


def test_an_emptied_assignment_takes_nothing_away():
    """The hub cannot stop a replica by forgetting it."""
    held = {"web/web.1": a.place("web/web.1")}
    result = assigned.apply_assignment(held, assignment(), law(WEB, HERE))
    assert (result.places, reasons(result)) == (held, ["takes-away"])


def test_a_tombstone_ends_a_replica_without_any_assignment():
    """The operator's end needs no hub."""
    held = {"web/web.1": a.place("web/web.1")}
    assert not assigned.apply_assignment(held, None, law({}, HERE)).places


def test_a_newer_deployment_lets_the_hub_move_a_replica():
    """With a newer revision the hub may say where it goes."""
    held = {"web/web.1": a.place("web/web.1")}
    result = assigned.apply_assignment(held, assignment(), law(WEB2, HERE))
    assert not result.places
    assert not result.refused


def test_a_newer_deployment_alone_changes_nothing():
    """Until the hub assigns the newer revision, the old one runs on."""
    held = {"web/web.1": a.place("web/web.1")}
    assert assigned.apply_assignment(held, None, law(WEB2, HERE)).places == held


def test_an_older_revision_is_never_started():
    """Assigning what was replaced is refused; what runs stays."""
    held = {"web/web.1": a.place("web/web.1", 2)}
    result = assigned.apply_assignment(held, assignment(a.place("web/web.1", 1)), law(WEB2, HERE))
    assert (result.places, reasons(result)) == (held, ["out-of-limits"])


def test_a_drained_node_gives_up_what_is_assigned_elsewhere():
    """Draining is the operator's cause."""
    held = {"web/web.1": a.place("web/web.1")}
    drained = DeviceStatus(name="n1", site="home", labels={}, scheduling="drained")
    assert not assigned.apply_assignment(held, assignment(), law(WEB, drained)).places


def test_a_revoked_device_runs_nothing():
    """A revocation ends everything on the device it names."""
    held = {"web/web.1": a.place("web/web.1")}
    revoked = DeviceStatus(name="n1", site="home", labels={}, is_revoked=True)
    assert not assigned.apply_assignment(
        held, assignment(a.place("web/web.1")), law(WEB, revoked)
    ).places


def test_a_device_that_waits_for_approval_runs_nothing():
    """A voucher with approval holds everything back."""
    waiting = DeviceStatus(name="n1", site="home", labels={}, is_ready=False)
    assert not assigned.apply_assignment(
        {}, assignment(a.place("web/web.1")), law(WEB, waiting)
    ).places


def test_without_the_hub_the_share_stays():
    """An offline boot runs what ran."""
    held = {"web/web.1": a.place("web/web.1")}
    assert assigned.apply_assignment(held, None, law(WEB, HERE)).places == held


STAGED = a.deployment(
    "web", 2, workloads=(a.workload("web", replicas=3),), rollout=a.rollout(), fallback=1
)
STAGED2 = {"web": STAGED}
BOTH = {("web", 1): WEB["web"], ("web", 2): STAGED}
LATER_WAVE = DeviceStatus(name="n9", site="home", labels={})
HELD = {"web/web.1": a.place("web/web.1")}


def staged(here: DeviceStatus, **known: object) -> DeviceStatus:
    """Return a device that knows more of the rollout."""
    return replace(here, rollout_gates=RolloutGates(**known))


def test_the_first_wave_takes_the_newest_version():
    """The operator named this device."""
    offered = assignment(a.place("web/web.1", 2))
    result = assigned.apply_assignment(HELD, offered, law(STAGED2, HERE, BOTH))
    assert result.places == {"web/web.1": a.place("web/web.1", 2)}


def test_a_later_wave_keeps_what_it_has_until_there_is_proof():
    """A hub that names everybody is refused, and nothing stops."""
    offered = assignment(a.place("web/web.1", 2), a.place("web/web.2", 2))
    result = assigned.apply_assignment(HELD, offered, law(STAGED2, LATER_WAVE, BOTH))
    assert (result.places, reasons(result)) == (HELD, ["out-of-limits"] * 2)


def test_the_version_before_is_placed_while_its_document_is_here():
    """A newcomer whose wave is closed runs what the others have."""
    offered = assignment(a.place("web/web.1", 1))
    result = assigned.apply_assignment({}, offered, law(STAGED2, LATER_WAVE, BOTH))
    assert result.places == HELD
    result = assigned.apply_assignment({}, offered, law(STAGED2, LATER_WAVE, {("web", 2): STAGED}))
    assert (dict(result.places), reasons(result)) == ({}, ["out-of-limits"])


def test_the_hub_may_name_what_is_here_already():
    """Nothing changes, and nothing is refused; the term is the hub's to say."""
    offered = assignment(a.place("web/web.1", 1, term=4))
    result = assigned.apply_assignment(HELD, offered, law(STAGED2, LATER_WAVE, BOTH))
    assert result.places["web/web.1"].term == 4
    assert not result.refused
    lost = assigned.apply_assignment(HELD, offered, law(STAGED2, LATER_WAVE))
    assert lost.places["web/web.1"].version == 1


def test_going_back_needs_a_cause_and_a_bad_version_is_one():
    """What is refused runs on."""
    held = {"web/web.1": a.place("web/web.1", 2)}
    offered = assignment(a.place("web/web.1", 1))
    result = assigned.apply_assignment(held, offered, law(STAGED2, HERE, BOTH))
    assert (result.places, reasons(result)) == (held, ["out-of-limits"])
    known = staged(HERE, failed_revisions=frozenset({("web", 2)}))
    assert assigned.apply_assignment(held, offered, law(STAGED2, known, BOTH)).places == HELD


def test_a_slot_that_the_version_before_had_not_may_go_with_the_bad_one():
    """All go back; there is nothing to go back to in this slot."""
    one = {("web", 1): a.deployment(), ("web", 2): STAGED}
    held = {slot: a.place(slot, 2) for slot in ("web/web.1", "web/web.2")}
    offered = assignment(a.place("web/web.1", 1))
    result = assigned.apply_assignment(held, offered, law(STAGED2, HERE, one))
    assert set(result.places) == set(held)
    known = staged(HERE, failed_revisions=frozenset({("web", 2)}))
    assert assigned.apply_assignment(held, offered, law(STAGED2, known, one)).places == HELD


def test_a_slot_that_the_version_before_has_elsewhere_may_go_with_the_bad_one():
    """Its labels or sites are not this device's."""
    gpu = a.workload("web", replicas=3, require={"gpu": "yes"})
    narrow = {("web", 1): a.deployment(workloads=(gpu,)), ("web", 2): STAGED}
    held = {"web/web.1": a.place("web/web.1", 2)}
    result = assigned.apply_assignment(held, assignment(), law(STAGED2, HERE, narrow))
    assert (result.places, reasons(result)) == (held, ["takes-away"])
    known = staged(HERE, failed_revisions=frozenset({("web", 2)}))
    assert assigned.apply_assignment(held, assignment(), law(STAGED2, known, narrow)).places == {}


def test_a_switch_that_waits_for_its_window_is_told_apart():
    """What runs stays, nothing is refused, and its image can be fetched."""
    rollout = a.rollout(window=Window(opens="0 3 * * *", lasts=3_600.0))
    newest = structs.replace(STAGED, rollout=rollout)
    wanted = a.place("web/web.1", 2)
    result = assigned.apply_assignment(HELD, assignment(wanted), law({"web": newest}, HERE, BOTH))
    assert (result.places, result.refused) == (HELD, ())
    assert result.deferred == {"web/web.1": wanted}
    moved = assigned.apply_failover(result, HELD, law({"web": newest}, HERE, BOTH))
    assert moved.deferred == result.deferred


def test_a_taker_runs_the_version_its_neighbour_had():
    """Within its own wave; so does what is fetched ahead."""
    slot = "web/web.1"
    settled = SlotOwnership(ours={slot: 3}, versions={slot: 1})
    taker = replace(HERE, ownership=settled)
    result = assigned.apply_failover(
        assigned.ValidatedAssignment(places={}), {}, law(STAGED2, taker, BOTH)
    )
    assert result.places == {slot: a.place(slot, 1, term=3)}
    (ahead,) = assigned.takeover_candidates({slot: 2}, law(STAGED2, taker, BOTH))
    assert ahead.version == 1
    (newest,) = assigned.takeover_candidates({slot: 2}, law(STAGED2, HERE, BOTH))
    assert newest.version == 2
    (nothing,) = assigned.takeover_candidates({slot: 2}, law({}, HERE))
    assert nothing.version == 0


slots = st.sampled_from(["web/web.1", "web/web.2", "web/web.3", "web/web.4"])
places = st.builds(a.place, slots, st.integers(1, 3))


@given(st.lists(places, max_size=4), st.lists(places, max_size=4))
def test_a_hub_alone_neither_starts_nor_stops_beyond_limits(before, offered):
    """Whatever the hub says: what runs was signed, what ran at the newest stays."""
    held = {each.slot: each for each in before if each.version == 2}
    result = assigned.apply_assignment(held, assignment(*offered), law(WEB2, HERE))
    allowed = {"web/web.1", "web/web.2", "web/web.3"}
    assert all(each.version == 2 for each in result.places.values())
    assert set(result.places) <= allowed
    assert {slot for slot in held if slot in allowed} <= set(result.places)


@given(st.lists(places, max_size=4), st.lists(places, max_size=4))
def test_a_share_computed_twice_is_the_same(before, offered):
    """The second run finds nothing to change."""
    held = {each.slot: each for each in before}
    once = assigned.apply_assignment(held, assignment(*offered), law(WEB2, HERE))
    assert assigned.apply_assignment(once.places, assignment(*offered), law(WEB2, HERE)).places == (
        once.places
    )


@given(st.lists(places, max_size=4), st.lists(places, max_size=4), st.booleans())
def test_a_staged_share_computed_twice_is_the_same(before, offered, first):
    """And a later wave never gets the newest from a hub alone."""
    here = HERE if first else LATER_WAVE
    held = {each.slot: each for each in before}
    once = assigned.apply_assignment(held, assignment(*offered), law(STAGED2, here, BOTH))
    again = assigned.apply_assignment(once.places, assignment(*offered), law(STAGED2, here, BOTH))
    assert again.places == once.places
    if not first:
        had = {slot for slot, each in held.items() if each.version == 2}
        assert {s for s, each in once.places.items() if each.version == 2} <= had


def test_a_hub_scales_only_within_the_signed_range():
    """It takes the second of one to two, but not the first, and gives no third."""
    web = a.workload("web", replicas=1, scale=Scale(max=2, cpu=70))
    signed = law({"web": a.deployment("web", workloads=(web,))}, HERE)
    held = {slot: a.place(slot) for slot in ("web/web.1", "web/web.2")}
    result = assigned.apply_assignment(held, assignment(a.place("web/web.3")), signed)
    assert [*result.places] == ["web/web.1"]
    assert reasons(result) == ["out-of-limits", "takes-away"]


def test_a_job_may_be_taken_away_only_to_follow_its_service():
    notes = law({"notes": a.deployment("notes", workloads=(backup(), database()))}, HERE)
    job, service = a.place("notes/backup.1"), a.place("notes/db.1")
    beside = assigned.apply_assignment({job.slot: job, service.slot: service}, assignment(), notes)
    assert set(beside.places) == {job.slot, service.slot}
    alone = assigned.apply_assignment({job.slot: job}, assignment(), notes)
    assert (alone.places, alone.refused) == ({}, ())
