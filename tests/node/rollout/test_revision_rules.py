"""Which version a slot may run here: whatever a hub says, the signature decides."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.rollout.shapes import Window
from node.rollout import revision_rules
from node.rollout.health_reports import HealthProofs
from node.rollout.revision_rules import ALLOWED, DEFERRED, RolloutGates
from tests.support import builders as a

NEWEST = a.deployment(version=3, rollout=a.rollout(), fallback=2)
CANARY, LATECOMER = "n1", "n2"
SLOT = "web/web.1"
DAILY = Window(opens="0 3 * * *", lasts=3_600.0)
OPEN_AT = a.NOW - a.NOW % a.DAY + 3.5 * 3_600


def place(version: int) -> a.model.ReplicaPlace:
    """Return the slot in a version."""
    return a.place(SLOT, version)


def reports(*devices: str, is_bad: bool = False) -> HealthProofs:
    """Return what these devices say of version 3."""
    failure = a.model.Failure(slot=SLOT, deployment="web", version=3)
    known = HealthProofs()
    said = {
        "failures": (failure,) if is_bad else (),
        "replicas": () if is_bad else (a.status(SLOT, 3, proved=True),),
    }
    known.add_reports([a.report(a.Device(each), **said) for each in devices], {"web": NEWEST})
    return known


def word(action: str, **changes: object) -> dict[str, a.Control]:
    """Return the operator's newest word on version 3."""
    said = a.control(action=action, target=3, **changes)
    return {"web": said}


def ask(wanted, held, staging=RolloutGates(), node=LATECOMER, newest=NEWEST):  # noqa: B008
    """Return the ruling on a version; ``held`` 0 for a slot that is not here."""
    before = place(held) if held else None
    return revision_rules.check_revision(place(wanted), before, newest, staging, node)


def test_the_first_wave_may_change_at_once():
    """The operator named it."""
    assert ask(3, 2, node=CANARY) == ALLOWED


@pytest.mark.parametrize("held", [0, 1, 2])
def test_a_later_wave_is_closed_until_it_is_opened(held):
    """A hub that names every device in wave 1 is refused, for a new slot as well."""
    problem = ask(3, held).problem
    assert "in wave 2 of 2" in problem
    assert "fewer than 1 device of the previous wave" in problem


def test_proof_of_the_wave_before_opens_it():
    """Signed by a device that this one knows."""
    assert ask(3, 2, RolloutGates(proofs=reports(CANARY))) == ALLOWED
    assert ask(3, 2, RolloutGates(proofs=reports("n9"))).problem


@pytest.mark.parametrize(("wave", "opens"), [(0, False), (1, True), (2, True)])
def test_a_promote_opens_the_waves_up_to_its_own(wave, opens):
    """So does every word after it that carries it on; an earlier wave is used up."""
    for action in ("promote", "pause", "resume"):
        said = RolloutGates(controls=word(action, wave=wave))
        assert (ask(3, 2, said) == ALLOWED) is opens


def test_a_word_on_another_version_has_no_effect():
    """Neither a promote nor an abort."""
    for action in ("promote", "abort"):
        said = RolloutGates(controls={"web": a.control(action=action, target=2, wave=9)})
        assert ask(3, 2, said).problem
        assert ask(3, 2, said, node=CANARY) == ALLOWED


def test_what_is_bad_here_does_not_come_back():
    """Whoever proved it elsewhere."""
    known = RolloutGates(proofs=reports(CANARY), failed_revisions=frozenset({("web", 3)}))
    assert "already failed on this device" in ask(3, 2, known).problem
    assert "already failed on this device" in ask(3, 0, known, node=CANARY).problem


def test_what_was_aborted_does_not_go_on():
    """Not in the first wave either."""
    said = RolloutGates(proofs=reports(CANARY), controls=word("abort"))
    assert "the operator aborted" in ask(3, 2, said).problem
    assert "the operator aborted" in ask(3, 2, said, node=CANARY).problem


def test_a_slot_whose_place_was_lost_is_let_in_as_before():
    """What runs does not stop for want of proof."""
    before = RolloutGates(admitted=frozenset({(SLOT, 3)}))
    assert ask(3, 0, before) == ALLOWED
    assert ask(3, 2, before).problem


def test_a_hub_that_did_not_hear_of_a_failure_says_nothing_wrong():
    """What runs instead of it is settled where trials are."""
    failed = RolloutGates(
        failed_revisions=frozenset({("web", 3)}), failed_slots=frozenset({(SLOT, 3)})
    )
    assert ask(3, 2, failed) == ALLOWED
    assert ask(3, 0, failed) == ALLOWED


def test_without_a_rollout_everybody_changes_at_once():
    """As it always was; so where there is nothing to go back to."""
    assert ask(3, 2, newest=a.deployment(version=3)) == ALLOWED
    first = a.deployment(version=3, rollout=a.rollout())
    assert ask(3, 2, newest=first) == ALLOWED
    assert ask(3, 0, newest=first) == ALLOWED


@pytest.mark.parametrize("version", [1, 2, 3, 4])
def test_what_is_here_may_stay(version):
    """Whatever was said meanwhile."""
    said = RolloutGates(controls=word("abort"), failed_revisions=frozenset({("web", 3)}))
    assert ask(version, version, said) == ALLOWED


@pytest.mark.parametrize("held", [0, 1])
def test_the_version_to_go_back_to_may_be_placed(held):
    """A newcomer whose wave is closed runs it; one that was away catches up."""
    assert ask(2, held) == ALLOWED


def test_going_back_needs_a_cause():
    """The hub's word alone takes nothing back."""
    assert "no device reports that revision 3 failed" in ask(2, 3).problem
    causes = (
        RolloutGates(failed_revisions=frozenset({("web", 3)})),
        RolloutGates(proofs=reports("n7", is_bad=True)),
        RolloutGates(controls=word("abort")),
    )
    for staging in causes:
        assert ask(2, 3, staging) == ALLOWED


def test_where_a_failure_only_pauses_others_stay():
    """A device goes back for its own trial, and for the operator's word."""
    newest = a.deployment(version=3, rollout=a.rollout(on_failure="pause"), fallback=2)
    elsewhere = RolloutGates(proofs=reports("n7", is_bad=True))
    assert ask(2, 3, elsewhere, newest=newest).problem
    assert ask(2, 3, RolloutGates(controls=word("abort")), newest=newest) == ALLOWED


@pytest.mark.parametrize("version", [1, 4, 99])
def test_everything_else_is_refused(version):
    """Neither older ones nor invented ones."""
    assert f"revision {version}, but the newest is 3" in ask(version, 2).problem


def test_a_switch_waits_for_its_window_and_a_new_slot_does_not():
    """What runs is not disturbed by day; what is missing is not missed until night."""
    newest = a.deployment(version=3, rollout=a.rollout(window=DAILY), fallback=2)
    by_day = RolloutGates(at=OPEN_AT + 6 * 3_600)
    assert ask(3, 2, by_day, node=CANARY, newest=newest) == DEFERRED
    assert ask(3, 0, by_day, node=CANARY, newest=newest) == ALLOWED
    assert ask(3, 2, RolloutGates(at=OPEN_AT), node=CANARY, newest=newest) == ALLOWED


def test_who_does_not_know_the_time_or_the_window_waits():
    """A board that boots in 1970 is not in any window."""
    newest = a.deployment(version=3, rollout=a.rollout(window=DAILY), fallback=2)
    assert ask(3, 2, RolloutGates(at=None), node=CANARY, newest=newest) == DEFERRED
    odd = Window(opens="whenever", lasts=3_600.0)
    assert not revision_rules.is_window_open(odd, OPEN_AT, CANARY)


HELD = {("web", 2): a.deployment(version=2), ("web", 3): NEWEST}


@pytest.mark.parametrize(
    ("had", "node", "staging", "version"),
    [
        (3, CANARY, RolloutGates(), 3),
        (2, CANARY, RolloutGates(), 2),
        (0, CANARY, RolloutGates(), 3),
        (3, LATECOMER, RolloutGates(), 2),
        (0, LATECOMER, RolloutGates(), 2),
        (3, LATECOMER, RolloutGates(proofs=reports(CANARY)), 3),
        (3, CANARY, RolloutGates(failed_revisions=frozenset({("web", 3)})), 2),
    ],
)
def test_a_taker_runs_what_its_neighbour_had(had, node, staging, version):
    """Unless that is not for it yet: a bad version must not pass from hand to hand."""
    assert revision_rules.takeover_revision(NEWEST, had, HELD, staging, node) == version


def test_a_taker_without_the_version_before_runs_the_newest():
    """Service comes first."""
    only = {("web", 3): NEWEST}
    assert revision_rules.takeover_revision(NEWEST, 2, only, RolloutGates(), LATECOMER) == 3
    plain = a.deployment(version=3)
    assert revision_rules.takeover_revision(plain, 2, HELD, RolloutGates(), LATECOMER) == 3


stagings = st.builds(
    RolloutGates,
    proofs=st.sampled_from([HealthProofs(), reports("n9"), reports("n7", is_bad=True)]),
    controls=st.sampled_from([{}, word("pause"), word("resume"), word("abort")]),
    failed_revisions=st.sampled_from([frozenset(), frozenset({("web", 3)})]),
    at=st.none() | st.floats(0, 1e10),
)


@given(st.integers(0, 5), st.integers(0, 5), stagings)
def test_no_hub_gets_a_later_wave_to_change(wanted, held, staging):
    """Without proof or promote the newest version reaches no slot that lacks it."""
    ruling = ask(wanted, held, staging)
    if wanted == NEWEST.version and held != wanted:
        assert ruling.problem
    if wanted not in {held, NEWEST.version, NEWEST.fallback}:
        assert ruling.problem
