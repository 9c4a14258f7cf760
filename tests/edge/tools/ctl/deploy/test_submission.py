"""Confirmation prompts and warnings before a deploy."""

import os
import sys
from types import SimpleNamespace

import click
import msgspec
import pytest

from edge.model import Security, Volume
from edge.placement.assignment import Unplaced, explain_together
from edge.tools.ctl.actions import secrets
from edge.tools.ctl.commands.shared import confirmation
from edge.tools.ctl.deploy import submission
from edge.tools.ctl.deploy.previews.plan import NetworkPolicyChange
from edge.tools.ctl.deploy.previews.prepared import PreparedDeploy
from edge.tools.ctl.failover.prediction import Prediction
from edge.tools.ctl.output import terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.secrets import eligibility
from edge.tools.ctl.secrets.distribution import SecretChanges
from tests.support import builders as a
from tests.support.deploy_plans import impact_input, plan_in_place, planned, version, view

OLD = version(1, a.workload("web", env={"A": "1"}))


def draft(after=None, **changes):
    """Return a draft of version 2 on one device; ``changes`` are the plan's."""
    new = after or version(2, a.workload("web", env={"A": "2"}))
    inputs = impact_input(OLD, new, view("n1"))
    plan = msgspec.structs.replace(plan_in_place(inputs, 1), **changes)
    return PreparedDeploy(
        deployment=new,
        before=OLD,
        running=OLD,
        plan=plan,
        secret_changes=SecretChanges(),
        impact_input=inputs,
    )


def other_project():
    """Return a draft that keeps no workload of version 1."""
    new = version(2, a.workload("photos"))
    inputs = impact_input(OLD, new, view("n1"))
    plan = planned(inputs, {"web/photos.1": "n1"}, {"web/web.1": "n1"})
    return PreparedDeploy(
        deployment=new,
        before=OLD,
        running=OLD,
        plan=plan,
        secret_changes=SecretChanges(),
        impact_input=inputs,
    )


@pytest.fixture
def answer(monkeypatch):
    """Attach a terminal to stdin; return a function that types a line."""
    ours, theirs = os.openpty()
    with os.fdopen(theirs) as terminal:
        monkeypatch.setattr(sys, "stdin", terminal)
        yield lambda text: os.write(ours, f"{text}\n".encode())
        monkeypatch.undo()
    os.close(ours)


def test_shows_the_plan_and_asks_on_a_terminal(answer, capfd):
    answer("y")
    confirmation.confirm_deploy(draft(), is_yes=False)
    message = capfd.readouterr().err
    assert 'env.A: "1" → "2"' in message
    assert "Deploy it? [y/N]" in message


def test_default_answer_is_no(answer):
    answer("")
    with pytest.raises(click.Abort):
        confirmation.confirm_deploy(draft(), is_yes=False)


def test_asks_again_explicitly_for_weaker_security(answer, capfd):
    weak = a.workload("web", security=Security(seccomp=False))
    answer("y")
    confirmation.confirm_deploy(draft(version(2, weak)), is_yes=False)
    assert "Deploy it anyway?" in capfd.readouterr().err


def test_replacing_every_workload_is_asked_about_at_a_terminal(answer, capfd):
    """It may be another project with the same name."""
    answer("")
    with pytest.raises(click.Abort):
        confirmation.confirm_deploy(other_project(), is_yes=False)
    assert "warning" in capfd.readouterr().err


@pytest.mark.parametrize("is_yes", [False, True])
def test_replacing_every_workload_only_warns_a_script(is_yes, capsys):
    """Scripts that rename their only workload keep working."""
    confirmation.confirm_deploy(other_project(), is_yes=is_yes)
    assert "warning" in capsys.readouterr().err


def test_does_not_ask_with_yes_or_without_changes(answer, capsys):
    confirmation.confirm_deploy(draft(parts=()), is_yes=True)
    confirmation.confirm_deploy(draft(is_new_version=False), is_yes=False)
    assert capsys.readouterr().err == ""


def test_prints_warnings_and_failover_without_a_terminal(capsys):
    weak = a.workload("web", security=Security(seccomp=False))
    notes = {
        "unplaced_summary": ("cannot place web/web.2",),
        "prospects": (Prediction("web: stays"),),
    }
    confirmation.confirm_deploy(draft(version(2, weak), **notes), is_yes=False)
    assert capsys.readouterr().err.splitlines() == [
        "web: changes env, security of web",
        "warning: cannot place web/web.2",
        "web: stays",
        "warning: web: may make any system call, because seccomp is off",
    ]


def test_prints_only_changed_calls(capsys):
    call = {"caller": "shop/*", "service": "web/web"}
    kinds = {"unchanged": "80", "new": "81", "removed": "82"}
    calls = tuple(NetworkPolicyChange(kind=kind, ports=(kinds[kind],), **call) for kind in kinds)
    closed = ("a/b may not call web/web",)
    confirmation.confirm_deploy(draft(calls=calls, call_notes=closed, parts=()), is_yes=True)
    assert capsys.readouterr().err.splitlines() == [
        "network policy: all of shop may now connect to web on 81",
        "network policy: all of shop may no longer connect to web on 82",
        "note: a/b may not call web/web",
    ]


@pytest.mark.parametrize("is_new", [False, True])
def test_old_notes_are_left_out_but_old_warnings_are_not(is_new, capsys):
    old = draft(
        is_new_version=is_new,
        prospects=(Prediction("moves", "may run twice"),),
        weakenings=("runs as root",),
        warnings=("has no copy",),
        known_notes=frozenset({"moves"}),
    )
    confirmation.confirm_deploy(old, is_yes=True)
    text = capsys.readouterr().err
    assert "moves" not in text
    assert all(each in text for each in ("may run twice", "runs as root", "has no copy"))


def test_the_approvals_of_a_large_fleet_are_counted():
    approvals = tuple(f"approved n{number}" for number in range(2000))
    lines = draft(approvals=approvals, secrets=(*approvals, "sealed")).plan.brief_secrets
    assert (len(lines), lines[-1]) == (5, "sealed")
    assert "1997" in lines[-2]


def test_secret_commands_count_the_approvals_too(capsys):
    approvals = [f"approved n{number}" for number in range(2000)]
    secrets.submit_secrets(
        SimpleNamespace(ui=terminal), SecretChanges(notes=approvals, approval_notes=approvals)
    )
    assert len(capsys.readouterr().err.splitlines()) == 4


def test_undo_always_shows_its_plan(capsys):
    confirmation.confirm_deploy(draft(), is_yes=True, is_shown=True)
    assert '~ env.A: "1" → "2"' in capsys.readouterr().err


def test_rejects_a_workload_that_would_run_nowhere_unless_allowed():
    hopeless = draft(hopeless=("web",), unplaced_summary=("no room",))
    with pytest.raises(CommandExit, match="web would run nowhere: no room") as caught:
        submission.check_schedulable(hopeless, allow_unplaced=False)
    assert caught.value.code == ExitCode.ROLLOUT_FAILED
    submission.check_schedulable(hopeless, allow_unplaced=True)
    submission.check_schedulable(draft(), allow_unplaced=False)


def test_error_explains_how_to_approve_devices_for_secrets():
    why = {"web/token": {"n1": eligibility.REASON_UNAPPROVED}}
    waits = draft(hopeless=("web",), unplaced_summary=("not sealed to it (n1)",))
    waits = msgspec.structs.replace(waits, secret_changes=SecretChanges(denied=why))
    with pytest.raises(CommandExit, match="edgectl node approve n1"):
        submission.check_schedulable(waits, allow_unplaced=False)


def test_error_shortens_a_long_list_of_reasons():
    many = tuple(f"cannot place {number}" for number in range(1000))
    with pytest.raises(CommandExit) as caught:
        submission.check_schedulable(
            draft(hopeless=("web",), unplaced_summary=many), allow_unplaced=False
        )
    message = str(caught.value)
    assert "2; and 997 more; nothing was signed" in message


def compose_draft(now="", nodes=("n1", "n2"), **fields):
    """Return the draft of a Compose file with a volume, which is to be on n1."""
    fields = {"volumes": (Volume(source="data", target="/x"),), **fields}
    new, old = version(2, a.workload("web", **fields)), OLD if now else None
    inputs = impact_input(old, new, *map(view, nodes))
    plan = planned(inputs, {"web/web.1": "n1"}, {"web/web.1": now} if now else {})
    parts = {"deployment": new, "before": old, "plan": plan, "impact_input": inputs}
    return PreparedDeploy(
        **parts, running=parts["before"], secret_changes=SecretChanges(), is_compose=True
    )


@pytest.mark.parametrize("now", ["", "n2"])
def test_automatic_placement_of_compose_data_needs_confirmation(now):
    with pytest.raises(CommandExit, match="on n1; choose"):
        confirmation.confirm_data_location(compose_draft(now), is_yes=False, advice="choose")


def test_confirmed_deploy_reports_where_the_data_is_stored(answer, capfd):
    for is_yes in (True, False):
        confirmation.confirm_data_location(compose_draft(), is_yes=is_yes, advice="")
        assert "web will keep its data on n1" in capfd.readouterr().err


@pytest.mark.parametrize(
    "made",
    [
        compose_draft("n1"),
        compose_draft(nodes=("n1",)),
        compose_draft(require={"node": "n1"}),
        compose_draft(volumes=()),
        msgspec.structs.replace(compose_draft(), is_compose=False),
    ],
)
def test_no_confirmation_if_there_is_no_device_to_choose(made):
    confirmation.confirm_data_location(made, is_yes=False, advice="")


def test_a_shared_reason_is_printed_once():
    reasons = {"n1": "port 80 is taken"}
    unplaced = explain_together(Unplaced(slot=f"shop/{name}.1", reasons=reasons) for name in "ab")
    with pytest.raises(CommandExit) as caught:
        submission.check_schedulable(
            draft(hopeless=("a", "b"), unplaced_summary=unplaced), allow_unplaced=False
        )
    assert [str(caught.value).count(each) for each in ("port 80", "a.1", "b.1")] == [1, 1, 1]


def test_services_with_the_same_clients_and_ports_share_a_line(capsys):
    calls = tuple(
        NetworkPolicyChange(kind="new", caller="shop/*", service=f"web/{name}", ports=(port,))
        for name, port in {"api": "80", "db": "5432", "ui": "80"}.items()
    )
    confirmation.confirm_deploy(draft(calls=calls, parts=()), is_yes=True)
    shared, own = capsys.readouterr().err.splitlines()
    assert "api, ui on 80" in shared
    assert "db on 5432" in own
