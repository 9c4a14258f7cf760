"""What a person is asked before a deploy, and what others are told."""

import os
import sys

import click
import msgspec
import pytest

from edge.ctl.deploy import submission
from edge.ctl.deploy.plan import CallChange
from edge.ctl.deploy.planner import DeployDraft
from edge.ctl.output.exits import CommandExit, ExitCode
from edge.ctl.secrets import eligibility
from edge.ctl.secrets.distribution import SecretChanges
from edge.model import Security, Volume
from tests.support import builders as a
from tests.support.drafts import ground, planned, stays, version, view

OLD = version(1, a.workload("web", env={"A": "1"}))


def draft(after=None, **changes):
    """Return a draft of version 2 on one device; ``changes`` are the plan's."""
    new = after or version(2, a.workload("web", env={"A": "2"}))
    found = ground(OLD, new, view("n1"))
    plan = msgspec.structs.replace(stays(found, 1), **changes)
    return DeployDraft(
        deployment=new, before=OLD, plan=plan, secret_changes=SecretChanges(), impact_input=found
    )


def other_project():
    """Return a draft that keeps no workload of version 1."""
    new = version(2, a.workload("photos"))
    found = ground(OLD, new, view("n1"))
    plan = planned(found, {"web/photos.1": "n1"}, {"web/web.1": "n1"})
    return DeployDraft(
        deployment=new, before=OLD, plan=plan, secret_changes=SecretChanges(), impact_input=found
    )


@pytest.fixture
def answer(monkeypatch):
    """Sit at a terminal and type."""
    ours, theirs = os.openpty()
    with os.fdopen(theirs) as terminal:
        monkeypatch.setattr(sys, "stdin", terminal)
        yield lambda text: os.write(ours, f"{text}\n".encode())
        monkeypatch.undo()
    os.close(ours)


def test_a_person_sees_the_plan_and_is_asked(answer, capfd):
    """Yes goes on."""
    answer("y")
    submission.confirm(draft(), is_yes=False)
    said = capfd.readouterr().err
    assert '~ env.A: "1" → "2"' in said
    assert "Deploy it? [y/N]" in said


def test_no_is_the_answer_of_whoever_only_presses_enter(answer):
    """Nothing was signed."""
    answer("")
    with pytest.raises(click.Abort):
        submission.confirm(draft(), is_yes=False)


def test_what_is_weaker_is_asked_about_as_such(answer, capfd):
    """The plan above says how."""
    weak = a.workload("web", security=Security(seccomp=False))
    answer("y")
    submission.confirm(draft(version(2, weak)), is_yes=False)
    assert "Deploy it anyway?" in capfd.readouterr().err


def test_replacing_every_workload_is_asked_about_at_a_terminal(answer, capfd):
    """It may be another project with the same name."""
    answer("")
    with pytest.raises(click.Abort):
        submission.confirm(other_project(), is_yes=False)
    assert "warning" in capfd.readouterr().err


@pytest.mark.parametrize("is_yes", [False, True])
def test_replacing_every_workload_only_warns_a_script(is_yes, capsys):
    """Scripts that rename their only workload keep working."""
    submission.confirm(other_project(), is_yes=is_yes)
    assert "warning" in capsys.readouterr().err


def test_nobody_is_asked_who_said_yes(answer, capsys):
    """Or about what signs nothing."""
    submission.confirm(draft(), is_yes=True)
    submission.confirm(draft(is_new_version=False), is_yes=False)
    assert capsys.readouterr().err == ""


def test_without_a_terminal_what_matters_is_told(capsys):
    """No place, weaker, and what a lost device means."""
    weak = a.workload("web", security=Security(seccomp=False))
    said = {"unplaced": ("cannot place web/web.2",), "prospects": ("web: stays",)}
    submission.confirm(draft(version(2, weak), **said), is_yes=False)
    assert capsys.readouterr().err.splitlines() == [
        "warning: cannot place web/web.2",
        "web: stays",
        "warning: web: may make every system call, seccomp is off",
    ]


def test_who_may_call_from_now_on_is_told_to_everyone(capsys):
    """What was open before is no news."""
    call = {"caller": "shop/*", "service": "web/web"}
    kinds = {"unchanged": "80", "new": "81", "removed": "82"}
    calls = tuple(CallChange(kind=kind, ports=(kinds[kind],), **call) for kind in kinds)
    closed = ("a/b may not call web/web",)
    submission.confirm(draft(calls=calls, call_notes=closed), is_yes=True)
    assert capsys.readouterr().err.splitlines() == [
        "opens: all of shop may call web on 81",
        "closes: all of shop may no longer call web on 82",
        "note: a/b may not call web/web",
    ]


def test_an_undo_shows_its_plan_to_everyone(capsys):
    """There is no manifest to look at."""
    submission.confirm(draft(), is_yes=True, is_shown=True)
    assert '~ env.A: "1" → "2"' in capsys.readouterr().err


def test_what_would_run_nowhere_is_refused():
    """Before a number is used up; unless that was allowed."""
    hopeless = draft(hopeless=("web",), unplaced=("no room",))
    with pytest.raises(CommandExit, match="web would run nowhere: no room") as caught:
        submission.check_schedulable(hopeless, allow_unplaced=False)
    assert caught.value.code == ExitCode.ROLLOUT_FAILED
    submission.check_schedulable(hopeless, allow_unplaced=True)
    submission.check_schedulable(draft(), allow_unplaced=False)


def test_who_may_not_have_the_secrets_yet_is_how_to_go_on():
    """Without a terminal nobody could say yes to the devices."""
    why = {"web/token": {"n1": eligibility.REASON_UNAPPROVED}}
    waits = draft(hopeless=("web",), unplaced=("not sealed to it (n1)",))
    waits = msgspec.structs.replace(waits, secret_changes=SecretChanges(denied=why))
    with pytest.raises(CommandExit, match=r"add --yes, or .*`edgectl node approve`"):
        submission.check_schedulable(waits, allow_unplaced=False)


def test_a_thousand_reasons_are_a_few_and_a_number():
    """The error stays a sentence."""
    many = tuple(f"cannot place {number}" for number in range(1000))
    with pytest.raises(CommandExit) as caught:
        submission.check_schedulable(draft(hopeless=("web",), unplaced=many), allow_unplaced=False)
    said = str(caught.value)
    assert said.endswith("2; and 997 more; nothing was signed")


def composed(now="", nodes=("n1", "n2"), **fields):
    """Return the draft of a Compose file with a volume, which is to be on n1."""
    fields = {"volumes": (Volume(source="data", target="/x"),), **fields}
    new, old = version(2, a.workload("web", **fields)), OLD if now else None
    found = ground(old, new, *map(view, nodes))
    plan = planned(found, {"web/web.1": "n1"}, {"web/web.1": now} if now else {})
    parts = {"deployment": new, "before": old, "plan": plan, "impact_input": found}
    return DeployDraft(**parts, secret_changes=SecretChanges(), is_compose=True)


@pytest.mark.parametrize(
    ("now", "said"), [("", "on n1; choose"), ("n2", "leave its data on n2 behind")]
)
def test_data_comes_to_no_device_that_nobody_chose(now, said):
    """Neither at first, nor when a version does not fit where its data is."""
    with pytest.raises(CommandExit, match=said):
        submission.confirm_data_location(composed(now), is_yes=False, advice="choose")


def test_who_agrees_is_told_where_the_data_is(answer, capfd):
    """By --yes, or by the question that follows."""
    for is_yes in (True, False):
        submission.confirm_data_location(composed(), is_yes=is_yes, advice="")
        assert "web will keep its data on n1" in capfd.readouterr().err


@pytest.mark.parametrize(
    "made",
    [
        composed("n1"),
        composed(nodes=("n1",)),
        composed(require={"node": "n1"}),
        composed(volumes=()),
        msgspec.structs.replace(composed(), is_compose=False),
    ],
)
def test_nobody_is_asked_where_there_is_nothing_to_choose(made):
    """Scripts go on deploying what runs, and manifests, which are made for fleets."""
    submission.confirm_data_location(made, is_yes=False, advice="")
