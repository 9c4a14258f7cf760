"""Watching a rollout ends as the rollout does; stopping to watch ends nothing."""

from functools import partial

import msgspec
import pytest

from edge.api.deployments import Status
from edge.api.nodes import ReplicaRow
from edge.ctl.deploy import watch
from edge.ctl.hub.rollout_views import RolloutView
from edge.ctl.output.exits import CommandExit, ExitCode
from edge.ctl.output.live import LogView
from edge.errors import RequestError, Unreachable
from tests.support import builders as a
from tests.support.drafts import next_version, version
from tests.support.stages import bad, proved, stage, unit

ROLLING = stage()
DONE = stage(proved(1), proved(2), unit(3, online=False, wanted=2), phase="done")


class FakeHub:
    """Answers from a list: a stage, None for no change, or an error."""

    def __init__(self, *answers):
        self.answers = list(answers)
        self.asked = []

    def rollout(self, name, etag, wait):
        self.asked.append((name, etag, wait))
        found = self.answers.pop(0)
        if isinstance(found, BaseException):
            raise found
        return found, f"tag-{len(self.asked)}"

    status = rollout

    def unseal_logs(self, stage):
        return stage


class Seen(LogView):
    """A log that is read by the test; ``is_live`` as a terminal has it."""

    def __init__(self, *, is_live=False):
        self.pictures = []
        super().__init__(lambda _: None)
        self.is_live = is_live

    def show(self, picture, news):
        self.pictures.append(picture)
        super().show(picture, news)


def watched(*answers, shown=None, version=2, **options):
    """Watch what a hub answers; return the last stage."""
    hub = FakeHub(*answers)
    return watch.watch_rollout(
        partial(hub.rollout, "web"), "web", version, shown or Seen(), **options
    )


def ended(*answers, **options):
    """Return the exit code and the sentence watching ends with."""
    with pytest.raises(CommandExit) as caught:
        watched(*answers, **options)
    return caught.value.code, str(caught.value)


def test_it_ends_when_the_rollout_is_done(capsys):
    """And says who is still to get it."""
    assert watched(ROLLING, None, DONE) == DONE
    assert "  offline, will update on reconnecting: n3\n" in capsys.readouterr().err


def test_what_a_done_rollout_remarks_is_told(capsys):
    """A device that went back alone."""
    watched(stage(proved(1), bad(2), phase="done", reason="bad on n2"))
    assert "  bad on n2\n" in capsys.readouterr().err


def test_each_change_is_told_once():
    """For programs: an unchanged answer is no news."""
    told: list[RolloutView] = []
    watched(ROLLING, None, DONE, tell=told.append)
    assert told == [ROLLING, DONE]


def test_a_failure_ends_with_6_and_the_last_words(capsys):
    """Reason and log of the device."""
    going = stage(bad(1), phase="going-back")
    code, problem = ended(ROLLING, going, stage(bad(1), phase="failed"))
    assert code == ExitCode.ROLLOUT_FAILED
    assert "web.1 on n1: exit code 1" in problem
    said = capsys.readouterr().err
    assert "  web.1 on n1 failed: exit code 1\n    boot\n    no such table\n" in said


def test_a_rollout_that_stands_still_ends_with_6():
    """Nobody moves it but an operator."""
    code, problem = ended(stage(phase="paused", reason="nothing proved"))
    assert code == ExitCode.ROLLOUT_FAILED
    assert "it is paused" in problem


def test_a_later_version_ends_with_8():
    """Someone else was first."""
    code, problem = ended(ROLLING, stage(version=3))
    assert code == ExitCode.OVERTAKEN
    assert problem == "cannot finish revision 2 of web: revision 3 was deployed meanwhile"


def test_the_version_before_is_not_shown():
    """The hub is about to begin with the new one."""
    shown = Seen()
    watched(stage(version=1, phase="done"), DONE, shown=shown)
    assert len(shown.pictures) == 1


def test_interrupting_says_how_to_come_back():
    """Exit 130; nothing is cancelled."""
    code, problem = ended(ROLLING, KeyboardInterrupt())
    assert code == ExitCode.INTERRUPTED
    assert "revision 2 of web continues" in problem
    assert "`edgectl rollout watch web`" in problem


def test_what_goes_everywhere_at_once_has_no_rollout_to_come_back_to():
    """`rollout watch` and `pause` would refuse."""
    hub = FakeHub(Status(name="web", version=2), None, KeyboardInterrupt())
    ask = watch.all_at_once_poller(hub, "web", (a.workload("web"),))
    with pytest.raises(CommandExit, match="web continues: `edgectl ps web` shows") as caught:
        watch.watch_rollout(ask, "web", 2, Seen())
    assert caught.value.code == ExitCode.INTERRUPTED


def test_a_deletion_ends_when_nothing_is_left(capsys):
    """Or when the hub has forgotten the name."""
    row = ReplicaRow(
        deployment="web",
        workload="web",
        replica="web.1",
        revision=1,
        node="n1",
        site="home",
        state="stopping",
        healthy=False,
    )
    left = Status(name="web", version=2, deleted=True, replicas=(row,))
    empty = msgspec.structs.replace(left, replicas=())
    watch.wait_until_deleted(FakeHub(left, None, empty), "web", 2, 9.0)
    assert capsys.readouterr().err == "  web.1 on n1: stopping\n"
    forgotten = RequestError(404, "not-found", "there is no deployment 'web'")
    watch.wait_until_deleted(FakeHub(left, forgotten), "web", 2, 9.0)


def test_a_deletion_may_be_overtaken():
    """Exit 8: the name runs again."""
    with pytest.raises(CommandExit, match="deployed it again") as caught:
        watch.wait_until_deleted(FakeHub(Status(name="web", version=3)), "web", 2, 9.0)
    assert caught.value.code == ExitCode.OVERTAKEN


def test_the_time_may_be_up():
    """Exit 7, with what was seen last."""
    code, problem = ended(timeout=0.0)
    assert code == ExitCode.TIMED_OUT
    assert "revision 2 of web" in problem


def test_a_terminal_is_drawn_while_nothing_changes():
    """The time left grows less."""
    shown, hub = Seen(is_live=True), FakeHub(ROLLING, None, None, DONE)
    watch.watch_rollout(partial(hub.rollout, "web"), "web", 2, shown)
    assert len(shown.pictures) == 4
    assert [wait for _, _, wait in hub.asked] == [0.0, 1.0, 1.0, 1.0]
    assert [etag for _, etag, _ in hub.asked] == ["", "tag-1", "tag-2", "tag-3"]


def test_a_log_waits_for_changes():
    """One question is open for as long as proxies let it."""
    hub = FakeHub(ROLLING, DONE)
    watch.watch_rollout(partial(hub.rollout, "web"), "web", 2, Seen())
    assert [wait for _, _, wait in hub.asked] == [0.0, 20.0]


def test_a_hub_that_is_away_is_asked_again(capsys):
    """That is said; what was seen last is said in the end."""
    broken = RequestError(503, "broken", "cannot reach the hub")
    for away in (Unreachable("cannot reach the hub"), broken):
        code, problem = ended(ROLLING, away, timeout=0.05)
        assert code == ExitCode.TIMED_OUT
        assert "wave 1 of 2: 0 of 1 verified" in problem
    assert capsys.readouterr().err.count("cannot reach the hub; retrying") == 2


def test_a_refusal_of_the_hub_ends_it():
    """A name it does not know."""
    with pytest.raises(RequestError):
        watched(RequestError(404, "not-found", "there is no deployment 'web'"))


def test_the_stage_of_a_done_rollout_may_say_more():
    """What a newer hub adds passes by."""
    more = msgspec.to_builtins(DONE) | {"colour": "green"}
    assert msgspec.convert(more, type(DONE)) == DONE


def test_it_ends_when_a_new_set_waits_for_its_promote(capsys):
    """With those who get it when they are back."""
    away = unit(3, online=False, wanted=2)
    ready = stage(proved(1), proved(2), away, phase="promotable")
    assert watched(ROLLING, ready) == ready
    assert "offline, will update on reconnecting: n3" in capsys.readouterr().err


def test_waves_need_a_way_back():
    """A first version is everywhere at once, whatever it says."""
    assert watch.has_staged_rollout(next_version())
    assert not watch.has_staged_rollout(version(1, rollout=a.rollout()))
    assert not watch.has_staged_rollout(version(1))
