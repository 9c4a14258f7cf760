"""How a rollout ends, and what a script is told."""

import pytest

from edge.ctl.rollout import outcome
from edge.ctl.rollout.outcome import (
    RolloutDone,
    RolloutFailed,
    RolloutInProgress,
    RolloutReady,
    RolloutStalled,
    RolloutSuperseded,
)
from tests.support.stages import bad, proved, stage, unit, word


@pytest.mark.parametrize("phase", ["rolling", "waiting", "going-back"])
def test_what_is_under_way_is_waited_for(phase):
    """Also the way back: it is over when everyone is back."""
    assert outcome.classify_rollout(stage(phase=phase), 2) == RolloutInProgress()


def test_a_hub_that_has_not_begun_is_waited_for():
    """It shows the version before, which may be done."""
    assert outcome.classify_rollout(stage(version=1, phase="done"), 2) == RolloutInProgress()


def test_a_later_version_overtakes():
    """Exit 8."""
    assert outcome.classify_rollout(stage(version=3), 2) == RolloutSuperseded(version=3)


def test_done_is_what_the_hub_calls_done():
    """Exit 0."""
    found = stage(proved(1), proved(2), phase="done")
    assert outcome.classify_rollout(found, 2) == RolloutDone()


def test_one_that_went_back_alone_is_remarked():
    """It came back after the rollout was done; that is no failure of the fleet."""
    found = stage(proved(1), bad(2), phase="done", reason="bad on n2")
    assert outcome.classify_rollout(found, 2) == RolloutDone(remark="bad on n2")


def test_whoever_is_offline_gets_it_later():
    """And is named; a device that has it already and went offline is not."""
    away = unit(2, online=False, wanted=2)
    found = stage(proved(1), away, proved(3, online=False), phase="done")
    assert outcome.classify_rollout(found, 2) == RolloutDone(waiting=("n2",))


def test_failed_says_why_and_where():
    """Exit 6, by the hub's reason, with the device if that names none."""
    found = stage(bad(1), phase="failed", reason="a device failed its trial")
    assert outcome.classify_rollout(found, 2) == RolloutFailed(
        problem=(
            "cannot deploy revision 2 of web: a device failed its trial"
            " (web.1 on n1: exit code 1); rolled back to revision 1"
        )
    )


def test_a_reason_that_names_the_device_stands_alone():
    """Nobody reads it twice."""
    reason = "web.1 on n1 ended with code 1"
    verdict = outcome.classify_rollout(stage(bad(1), bad(2), phase="failed", reason=reason), 2)
    assert isinstance(verdict, RolloutFailed)
    assert verdict.problem == (
        f"cannot deploy revision 2 of web: {reason}; rolled back to revision 1"
    )


def test_a_failure_without_any_reason_is_one_all_the_same():
    """An older hub may say less."""
    verdict = outcome.classify_rollout(stage(bad(1, reason=""), phase="failed"), 2)
    assert isinstance(verdict, RolloutFailed)
    assert "a device failed (web.1 on n1);" in verdict.problem


def test_an_abort_is_a_failure_of_its_own():
    """Exit 6 for whoever watches the deploy."""
    verdict = outcome.classify_rollout(stage(phase="aborted"), 2)
    assert isinstance(verdict, RolloutFailed)
    assert "an operator aborted it; rolled back to revision 1" in verdict.problem


def test_a_rollout_that_stands_still_by_itself_is_held():
    """Exit 6: nobody is going to move it but an operator."""
    verdict = outcome.classify_rollout(stage(phase="paused", reason="nothing proved in 10m"), 2)
    assert isinstance(verdict, RolloutStalled)
    assert verdict.problem == (
        "cannot continue revision 2 of web: nothing proved in 10m; it is paused: "
        "`edgectl rollout resume web` or `edgectl rollout abort web`"
    )


def test_after_a_failure_the_words_that_work_are_named():
    """And what they do; where it failed everywhere, nothing goes on."""
    found = stage(bad(1), unit(2), phase="paused", reason="it failed on n1")
    assert outcome.classify_rollout(found, 2) == RolloutStalled(
        problem=(
            "cannot continue revision 2 of web: it failed on n1; it is paused:"
            " `edgectl rollout "
            "resume web` skips the failed devices, `edgectl rollout abort web` "
            "rolls it back"
        )
    )
    found = stage(bad(1), phase="paused", reason="it failed on n1")
    assert outcome.classify_rollout(found, 2) == RolloutStalled(
        problem=(
            "cannot continue revision 2 of web: it failed on n1; it is paused:"
            " `edgectl rollout "
            "abort web`, or `edgectl deploy` a fixed revision"
        )
    )


def test_a_pause_by_hand_is_waited_out():
    """Whoever said pause will say more."""
    found = stage(phase="paused", control=word("pause"))
    assert outcome.classify_rollout(found, 2) == RolloutInProgress()
    assert outcome.is_paused_by_operator(found)


@pytest.mark.parametrize("other", [word("resume"), word("pause", target=1), None])
def test_any_other_word_does_not_explain_a_pause(other):
    """One of another version, or one that is over."""
    found = stage(phase="paused", control=other)
    assert not outcome.is_paused_by_operator(found)
    assert isinstance(outcome.classify_rollout(found, 2), RolloutStalled)


def test_failures_are_the_replicas_where_it_failed():
    """For their logs."""
    found = stage(bad(1), unit(2))
    assert outcome.failed_replicas(found) == (found.units[0],)


def test_a_new_set_that_is_up_is_an_end_that_says_how_to_go_on():
    """The operator decides another day; nobody watches until then."""
    away = unit(2, online=False, wanted=2)
    found = stage(proved(1), away, phase="promotable", strategy="blue-green")
    assert outcome.classify_rollout(found, 2) == RolloutReady(waiting=("n2",))
    assert outcome.format_success(found, "3.1 s") == (
        "web: revision 2 runs beside revision 1 (3.1 s): `edgectl rollout promote"
        " web` switches to"
        " it, `edgectl rollout abort web` removes it"
    )


def test_a_good_end_counts_what_works():
    """Who is offline, or failed before, is missing."""
    found = stage(proved(1), unit(2, online=False), phase="done")
    assert (
        outcome.format_success(found, "3.1 s")
        == "web: revision 2 deployed, 1/2 replicas healthy (3.1 s)"
    )
