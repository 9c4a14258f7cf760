"""What `edgectl` reports about a secret rotation."""

from typing import Any

import pytest

from edge.api.nodes import ReplicaRow
from edge.ctl import diagnostics
from edge.ctl.deploy import rotation_watch
from edge.ctl.diagnostics import DoctorInput
from edge.ctl.output import tables
from edge.ctl.output.exits import CommandExit, ExitCode
from edge.ctl.secrets import rotation
from tests.support import builders as a


def row(state: str, number: int = 1, /, **changes: Any) -> ReplicaRow:
    names = {"deployment": "web", "workload": "web", "replica": f"web.{number}"}
    fields = {"node": f"n{number}", "site": "home", "state": "running", "healthy": True}
    return ReplicaRow(**{**names, **fields, **changes}, revision=1, rotation=state)


class Hub:
    def __init__(self, *rows: ReplicaRow) -> None:
        self.rows = rows

    def list_replicas_if_changed(self, *_: object):
        return self.rows, ""


@pytest.mark.parametrize(
    ("rows", "code"),
    [
        ((row("current"), row("current", 2)), ExitCode.OK),
        ((row("current"), row("waiting", 2, state="unknown")), ExitCode.OK),
        ((row("waiting", state="unknown"),), ExitCode.TIMED_OUT),
        ((row("current"), row("baking", 2)), ExitCode.TIMED_OUT),
        ((row("current", healthy=False),), ExitCode.TIMED_OUT),
        ((row("failed"), row("waiting", 2)), ExitCode.ROLLOUT_FAILED),
        ((row(""),), ExitCode.FAILURE),
    ],
)
def test_wait_succeeds_only_if_the_online_replicas_are_healthy_with_the_value(rows, code):
    try:
        rotation_watch.wait_until_rotated(Hub(*rows), "web", 0.05, {"web"})
    except CommandExit as error:
        assert error.code == code  # noqa: PT017
    else:
        assert code == ExitCode.OK


@pytest.mark.parametrize(
    ("state", "levels"), [("current", []), ("waiting", ["warning"]), ("failed", ["problem"])]
)
def test_doctor_reports_an_unfinished_rotation(state, levels):
    fleet = DoctorInput(now=a.NOW, operator="anna", key_ends_at=None, replicas=(row(state),))
    assert [e.level for e in diagnostics.run_checks(fleet) if e.subject == "secrets"] == levels


def test_ps_shows_why_a_healthy_replica_has_the_old_value():
    assert "old value" in tables.format_replicas([row("waiting", reason="old value")], a.NOW)


def test_effects_name_only_the_replicas_that_use_the_secret():
    workloads = (a.workload("web", secrets={"pw": "$PW"}), a.workload("db", secrets={"x": "$X"}))
    deployment = a.deployment(workloads=workloads)
    rows = (row("current"), row("current", 2, workload="db"))
    (line,) = rotation.describe_effects(deployment, rotation.replicas_using(deployment, "pw", rows))
    assert ("web.1" in line, "web.2" in line) == (True, False)
