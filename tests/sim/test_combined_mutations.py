"""The combined campaign finds faults that Tutti once had, if they are put back."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from edge.tools.ctl.waiting.drain import Drain
from edge.tools.ctl.waiting.operation import Progress
from hub.rollouts import health_reports
from node.replication.site.regrouping import Grouping
from node.rollout import revision_choice
from tests.sim.combined import scenario, script
from tests.sim.mutations import takeover_starts_failed_revision

type Mutation = Callable[[pytest.MonkeyPatch], None]


def standby_lacks_health_reports(patch: pytest.MonkeyPatch) -> None:
    """A standby needs them if it has no record of the owner's revision."""
    patch.setattr(revision_choice, "recorded_revision", lambda *_: 0)
    patch.setattr(health_reports, "_standby_rollouts", lambda *_: [])


def cancelled_drain_succeeds(patch: pytest.MonkeyPatch) -> None:
    original = Drain.progress

    def progress(*arguments: Any) -> Progress:
        result = original(*arguments)
        return Progress("done") if result.state == "superseded" else result

    patch.setattr(Drain, "progress", progress)


def edit_loses_volume_history(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Grouping, "_follow", lambda *_: None)


SCRIPTS: dict[Mutation, str] = {
    standby_lacks_health_reports: "standby-lacks-health-reports",
    takeover_starts_failed_revision: "takeover-starts-failed-revision",
    cancelled_drain_succeeds: "cancelled-drain-succeeds",
    edit_loses_volume_history: "edit-loses-volume-history",
}


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize(("mutate", "name"), SCRIPTS.items())
def test_campaign_finds_a_past_fault(monkeypatch, mutate: Mutation, name: str) -> None:
    """`test_stored_script_passes` plays the same script without the fault."""
    mutate(monkeypatch)
    assert scenario.play(replace(script.load_stored(name), expect=())).problems
