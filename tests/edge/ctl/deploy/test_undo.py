"""The revision that an undo restores, and its rollout settings."""

import pytest

from edge.api.deployments import Revision
from edge.ctl.deploy import undo
from edge.ctl.deploy.wave_resolution import RolloutDevice
from edge.ctl.output.exits import CommandExit, ExitCode
from edge.rollout import waves
from edge.rollout.shapes import Wave
from tests.support import builders as a

THREE = (Revision(version=1), Revision(version=2), Revision(version=3, is_newest=True))
NEWEST = a.deployment("web", 3)
FLEET = tuple(RolloutDevice(name, "home", {}, is_running=True) for name in ("n1", "n2"))


def refused(newest, rows, asked):
    """Return the exit code and message of a rejected undo."""
    with pytest.raises(CommandExit) as caught:
        undo.revision_to_restore(newest, rows, asked)
    return caught.value.code, str(caught.value)


def test_defaults_to_the_previous_revision():
    assert undo.revision_to_restore(NEWEST, THREE, None) == 2


def test_prefers_the_rollback_target_of_the_newest_revision():
    newest = a.deployment("web", 3, rollout=a.rollout(), fallback=1)
    assert undo.revision_to_restore(newest, THREE, None) == 1


def test_ignores_a_rollback_target_that_the_hub_lost():
    newest = a.deployment("web", 3, rollout=a.rollout(), fallback=1)
    assert undo.revision_to_restore(newest, THREE[1:], None) == 2


def test_accepts_an_explicit_revision():
    """Naming the newest revision retries it."""
    assert undo.revision_to_restore(NEWEST, THREE, 1) == 1
    assert undo.revision_to_restore(NEWEST, THREE, 3) == 3


def test_skips_a_deletion():
    rows = (Revision(version=1), Revision(version=2, deleted=True))
    assert undo.revision_to_restore(NEWEST, rows, None) == 1
    code, problem = refused(NEWEST, rows, 2)
    assert code == ExitCode.FAILURE
    assert "that revision is a deletion" in problem


def test_first_revision_cannot_be_undone():
    first = a.deployment("web", 1)
    code, problem = refused(first, (Revision(version=1, is_newest=True),), None)
    assert code == ExitCode.FAILURE
    assert problem == (
        "cannot undo web: 1 is its first revision; `edgectl delete web` removes the deployment"
    )


@pytest.mark.parametrize("asked", [4, 9])
def test_unknown_revision_is_not_found(asked):
    code, problem = refused(NEWEST, THREE, asked)
    assert code == ExitCode.NOT_FOUND
    assert f"to revision {asked}: there is no such revision" in problem
    assert "`edgectl rollout history web`" in problem


def test_updates_all_at_once_without_rollout_settings():
    assert undo.recompute_rollout_waves(NEWEST, FLEET, 2) == NEWEST


def test_keeps_the_rollout_settings_with_a_new_rollback_target():
    result = undo.recompute_rollout_waves(a.deployment("web", 4, rollout=a.rollout()), FLEET, 3)
    assert (result.rollout, result.fallback) == (a.rollout(), 3)


def test_drops_removed_devices_from_waves():
    """An empty wave could never pass."""
    rollout = a.rollout(
        waves=(
            Wave(nodes=("gone",)),
            Wave(nodes=("gone", "n1")),
            Wave(nodes=("n1",)),
            Wave(share=1_000),
            Wave(nodes=("gone",), share=1_000),
            Wave(share=10_000),
        )
    )
    result = undo.recompute_rollout_waves(a.deployment("web", 4, rollout=rollout), FLEET, 3).rollout
    assert result is not None
    assert result.waves == (Wave(nodes=("n1",)), Wave(share=1_000), Wave(share=10_000))
    assert waves.problem(result) == ""
