"""What can be said to a rollout, when, and what comes of it."""

import pytest

from edge.ctl.rollout import control
from edge.rollout.shapes import Wave
from tests.support import builders as a
from tests.support.stages import bad, proved, stage, unit, word


@pytest.mark.parametrize(
    ("phase", "action"),
    [
        ("rolling", "pause"),
        ("rolling", "promote"),
        ("rolling", "abort"),
        ("waiting", "pause"),
        ("waiting", "abort"),
        ("paused", "resume"),
        ("paused", "promote"),
        ("paused", "abort"),
        ("promotable", "promote"),
    ],
)
def test_a_word_that_changes_something_is_signed(phase, action):
    """In a rollout under way."""
    assert control.rejection_reason(stage(phase=phase), action, 2) == ""


@pytest.mark.parametrize(
    ("phase", "action", "problem"),
    [
        ("idle", "pause", "no rollout is in progress; that needs a [rollout]"),
        ("idle", "promote", "no rollout is in progress"),
        ("done", "pause", "its rollout is done; `edgectl rollout undo web` rolls it"),
        ("done", "abort", "its rollout is done"),
        ("failed", "resume", "failed and was rolled back; `edgectl deploy` a fixed"),
        ("aborted", "abort", "its rollout was aborted"),
        ("going-back", "pause", "it is already rolling back"),
        ("paused", "pause", "it is paused; `edgectl rollout resume web` continues it"),
        ("rolling", "resume", "it is not paused; `edgectl rollout watch web` shows it"),
        ("waiting", "promote", "its window is closed; devices start when it opens"),
    ],
)
def test_a_word_that_changes_nothing_is_refused(phase, action, problem):
    """With what to do instead."""
    said = control.rejection_reason(stage(phase=phase), action, 2)
    assert said.startswith(f"cannot {action} revision 2 of web: ")
    assert problem in said


@pytest.mark.parametrize(
    ("phase", "action"), [("done", "promote"), ("rolling", "promote"), ("failed", "abort")]
)
def test_who_is_stranded_is_brought_along_also_when_it_is_over(phase, action):
    """No evidence is left that its device would believe; the word stands in."""
    last = {"phase": phase, "wave": 2}
    assert control.rejection_reason(stage(**last), action, 2)
    assert control.rejection_reason(stage(**last, stranded=("n3",)), action, 2) == ""


def test_a_rollout_that_is_done_is_not_aborted_for_who_is_stranded():
    """It is taken back by the next version."""
    over = stage(phase="done", wave=2, stranded=("n3",))
    assert "its rollout is done" in control.rejection_reason(over, "abort", 2)


def test_a_promote_for_who_is_stranded_opens_no_further_wave():
    """It is said what it does instead."""
    found = stage(wave=1, stranded=("n2", "n3"))
    assert control.wave_to_open(found, "promote", None) == 0
    assert control.wave_to_open(stage(wave=1), "promote", None) == 1
    assert (
        control.describe_intent(found, "promote")
        == "web: revision 2 will reach n2, n3 without health proofs"
    )
    assert control.describe_result(found, "promote") == "web: revision 2 released to n2, n3"
    many = stage(stranded=tuple(f"n{n}" for n in range(9)))
    assert control.format_stranded(many) == "n0, n1, n2 and 6 more"


@pytest.mark.parametrize("action", ["pause", "resume", "abort"])
def test_what_is_said_after_a_promote_carries_it_on(action):
    """Devices know the newest word only; one on another version opens nothing."""
    said = a.control(target=2, action="promote", wave=1)
    assert control.wave_to_open(stage(wave=2), action, said) == 1
    assert control.wave_to_open(stage(wave=2), "promote", said) == 2
    assert control.wave_to_open(stage(wave=2), action, None) == 0
    assert control.wave_to_open(stage(wave=2), action, a.control(target=1, wave=1)) == 0


def test_after_the_last_wave_there_is_nothing_to_promote():
    """Except the switch of a blue-green rollout."""
    last = stage(wave=2)
    assert "its last wave is open" in control.rejection_reason(last, "promote", 2)
    ready = stage(wave=2, phase="promotable")
    assert control.rejection_reason(ready, "promote", 2) == ""


@pytest.mark.parametrize("action", ["pause", "resume", "promote", "abort"])
def test_without_a_way_back_there_is_nothing_to_say(action):
    """A first version is everywhere at once, whatever its limits."""
    said = control.rejection_reason(stage(fallback=0), action, 2)
    assert "no rollback target, so it was deployed everywhere at once" in said


def test_a_word_is_about_the_newest_version():
    """Which the hub may not have begun with, or which it may hide."""
    early = control.rejection_reason(stage(), "pause", 3)
    assert early == (
        "cannot pause revision 3 of web: the hub has not started it yet; try again in a moment"
    )
    assert "run `edgectl doctor`" in control.rejection_reason(stage(version=4), "pause", 3)


@pytest.mark.parametrize(
    ("action", "intent", "outcome"),
    [
        (
            "pause",
            "web: revision 2 will reach no more devices until it is resumed",
            "web: revision 2 paused; continue with `edgectl rollout resume web`",
        ),
        ("resume", "web: revision 2 will continue with wave 1 of 2", "web: revision 2 resumed"),
        (
            "promote",
            "web: revision 2 will continue to wave 2 of 2 without health proofs",
            "web: revision 2 continues to wave 2 of 2",
        ),
        (
            "abort",
            (
                "web: revision 2 will be aborted: 2 of 3 replicas have it and will roll"
                " back to revision 1"
            ),
            (
                "web: revision 2 rolls back to revision 1; follow it with `edgectl"
                " rollout watch web`"
            ),
        ),
    ],
)
def test_what_will_be_done_and_what_was_done_is_said(action, intent, outcome):
    """Before the question, and after the answer."""
    found = stage(proved(1), unit(2, wanted=2), unit(3))
    assert control.describe_intent(found, action) == intent
    assert control.describe_result(found, action) == outcome


def test_promote_of_a_new_set_is_the_switch():
    """Blue and green run side by side."""
    found = stage(phase="promotable")
    assert (
        control.describe_result(found, "promote") == "web: revision 2 continues to the switchover"
    )


BLUE_GREEN = {"strategy": "blue-green", "waves": 1}


def test_a_new_set_is_promoted_when_it_is_up():
    """Not before: the switch is to something that works."""
    early = control.rejection_reason(stage(**BLUE_GREEN), "promote", 2)
    assert "the new replicas are not healthy yet" in early
    held = control.rejection_reason(stage(**BLUE_GREEN, phase="paused"), "promote", 2)
    assert "it is paused; `edgectl rollout resume web` continues it" in held
    ready = stage(**BLUE_GREEN, phase="promotable")
    assert control.rejection_reason(ready, "promote", 2) == ""
    assert control.describe_intent(ready, "promote") == (
        "web: revision 2 will go live; revision 1 is kept for a while, then removed"
    )


def test_a_switch_is_taken_back_while_the_old_set_is_kept():
    """Afterwards an undo starts it anew."""
    limits = a.rollout(strategy="blue-green", keep_for=60.0)
    newest = a.deployment("web", 2, rollout=limits, fallback=1)
    done = stage(**BLUE_GREEN, phase="done", since=1000.0)
    assert control.keeps_old_replicas(done, newest, 1059.0)
    assert not control.keeps_old_replicas(done, newest, 1060.0)
    assert control.rejection_reason(done, "abort", 2, is_kept=True) == ""
    assert "its rollout is done" in control.rejection_reason(done, "abort", 2)
    assert "its rollout is done" in control.rejection_reason(done, "pause", 2, is_kept=True)
    ready = stage(**BLUE_GREEN, phase="promotable", since=1000.0)
    assert not control.keeps_old_replicas(ready, newest, 1001.0)
    other = a.deployment("web", 2, rollout=a.rollout(), fallback=1)
    assert not control.keeps_old_replicas(done, other, 1001.0)


NEWEST = a.deployment("web", 2, rollout=a.rollout(), fallback=1)
"""Its canary is n1, alone."""


def wave_of(*names):
    """Return version 2 with these devices in its first wave."""
    waves = (Wave(nodes=names), Wave(share=10_000))
    return a.deployment("web", 2, rollout=a.rollout(waves=waves), fallback=1)


def test_a_resume_stands_for_the_proof_that_nobody_can_give():
    """Devices of the next wave believe the word, as they do a promote."""
    found = stage(bad(1), unit(2), unit(3), phase="paused")
    assert control.lacks_health_proofs(found, NEWEST)
    assert control.rejection_reason(found, "resume", 2, is_unproved=True) == ""
    assert control.wave_to_open(found, "resume", None, is_unproved=True) == 1
    assert control.describe_intent(found, "resume", is_unproved=True) == (
        "web: revision 2 will continue to wave 2 of 2 without health proofs: it failed on n1"
    )
    said = control.describe_result(found, "resume", is_unproved=True)
    assert said == "web: revision 2 continues to wave 2 of 2"


@pytest.mark.parametrize(
    ("units", "is_unproved"),
    [
        ((bad(1), unit(2, wave=1), unit(3)), False),
        ((bad(1), bad(2, wave=1), unit(3)), True),
        ((bad(1), unit(2, wave=1, online=False), unit(3)), True),
        ((bad(1), proved(2, wave=1, online=False), unit(3)), False),
        ((unit(1, online=False), unit(2, wave=1, online=False), unit(3)), False),
        ((unit(3),), True),
    ],
)
def test_who_is_left_may_prove_it(units, is_unproved):
    """Of two devices one is enough; who is away is waited for until one failed."""
    found = stage(*units, phase="paused")
    assert control.lacks_health_proofs(found, wave_of("n1", "n2")) is is_unproved


def test_a_wave_without_anybody_left_is_named():
    """Its devices were drained, or left the fleet."""
    found = stage(unit(3), phase="paused")
    assert control.describe_intent(found, "resume", is_unproved=True) == (
        "web: revision 2 will continue to wave 2 of 2 without health proofs: no"
        " device of wave 1 can verify it"
    )


@pytest.mark.parametrize("changes", [{"phase": "rolling"}, {"wave": 2}])
def test_only_a_pause_before_the_last_wave_lacks_proof(changes):
    """Later there is nothing to open."""
    found = stage(bad(1), unit(2), **{"phase": "paused", **changes})
    assert not control.lacks_health_proofs(found, NEWEST)


def test_what_failed_while_an_operator_paused_it_is_not_resumed_unseen():
    """That resume may be a script's."""
    found = stage(bad(1), unit(2), phase="paused", control=word("pause"))
    assert control.lacks_health_proofs(found, NEWEST)
    assert control.rejection_reason(found, "resume", 2, is_unproved=True) == (
        "cannot resume revision 2 of web: it failed on n1 while paused, and too few "
        "can verify it; `edgectl rollout promote web` continues anyway, "
        "`edgectl rollout abort web` rolls it back"
    )
    assert control.rejection_reason(found, "promote", 2, is_unproved=True) == ""
    away = stage(unit(1, online=False), phase="paused", control=word("pause"))
    assert not control.lacks_health_proofs(away, NEWEST)


@pytest.mark.parametrize("action", ["resume", "promote"])
@pytest.mark.parametrize("changes", [{}, {"strategy": "blue-green", "waves": 1}])
def test_what_failed_everywhere_goes_on_nowhere(action, changes):
    """The words that work are said at once."""
    found = stage(bad(1), bad(2), phase="paused", **changes)
    assert control.rejection_reason(found, action, 2) == (
        f"cannot {action} revision 2 of web: it failed everywhere; `edgectl rollout"
        " abort web`, "
        "or `edgectl deploy` a fixed revision"
    )
    assert control.rejection_reason(found, "abort", 2) == ""


@pytest.mark.parametrize("action", ["resume", "promote"])
def test_a_wave_that_holds_nobody_is_passed_over(action):
    """A tenth of three devices is none."""
    found = stage(bad(1), unit(2, wave=3), phase="paused", waves=3)
    assert control.wave_to_open(found, action, None, is_unproved=True) == 2
    said = control.describe_result(found, action, is_unproved=True)
    assert said == "web: revision 2 continues to wave 3 of 3"
