"""A revision moves a volume from one workload to another, and the old writer stops first."""

import pytest
from msgspec.structs import replace

from tests.sim.combined import scenario, succession
from tests.sim.combined.script import Command, Fault, Script, Step, Wait
from tests.sim.enumeration.transitions import (
    BROKEN,
    DATA,
    GROUP,
    JOB,
    NEW,
    OLD,
    ROLLING,
    VOLUME,
    WEB,
    deploy,
)

LOGS = {"volumes": ["logs:/logs"]}
BEFORE = deploy(db=OLD | VOLUME, web=WEB)
UPDATED_AT = 15.0
EDITS = {
    "at-once": (BEFORE, deploy(db=NEW, web=WEB | VOLUME)),
    "rolling": (BEFORE, deploy(ROLLING, db=NEW, web=WEB | VOLUME)),
    "new-writer-first": (
        deploy(db=OLD, web=WEB | VOLUME),
        deploy(ROLLING, db=NEW | VOLUME, web=WEB),
    ),
    "old-needs-new": (
        BEFORE,
        deploy(ROLLING, GROUP, db=NEW | {"needs": ["web"]}, web=WEB | VOLUME),
    ),
    "new-needs-old": (BEFORE, deploy(ROLLING, GROUP, db=NEW, web=WEB | VOLUME | {"needs": ["db"]})),
    "swap": (deploy(db=OLD | VOLUME, web=WEB | LOGS), deploy(db=NEW | LOGS, web=WEB | VOLUME)),
    "old-removed": (BEFORE, deploy(ROLLING, web=WEB | VOLUME)),
    "new-added": (deploy(db=OLD | VOLUME), deploy(ROLLING, db=NEW, web=WEB | VOLUME)),
    "to-job": (BEFORE, deploy(GROUP, db=NEW | {"needs": ["copy"]}, copy=JOB | VOLUME)),
}


def play(before: Command, after: Command, *faults: Step, devices: int = 1) -> tuple[int, set]:
    """Return the second deploy's exit code, and the running replicas with their revisions."""
    steps = (before, replace(after, at=UPDATED_AT), *faults, Wait(at=65.0))
    with scenario.started(Script(seed=1, sites={"a": devices}, roles={}, steps=steps)) as run:
        assert not list(succession.find_double_writers(run.facts))
        running = {(each.slot, each.version) for each in run.facts.running()}
        return run.operator.processes[1].exit_code, running


@pytest.mark.parametrize("edit", EDITS)
def test_update_ends_without_two_writers(edit: str) -> None:
    exit_code, running = play(*EDITS[edit])
    assert exit_code == 0
    assert {revision for _, revision in running} == {2}


@pytest.mark.long
@pytest.mark.parametrize(("old", "new"), [("db", "web"), ("web", "db")])
@pytest.mark.parametrize("broken", ["db", "web"])
def test_rollback_returns_the_volume(old: str, new: str, broken: str) -> None:
    updated = {old: NEW, new: NEW | VOLUME}
    updated[broken] = updated[broken] | BROKEN
    _, running = play(deploy(**{old: OLD | VOLUME, new: WEB}), deploy(ROLLING, **updated))
    assert running == {("shop/db.1", 1), ("shop/web.1", 1)}


@pytest.mark.long
def test_rollback_takes_the_volume_from_a_dependency() -> None:
    needs = {"needs": ["db"]}
    before = deploy(GROUP, db=OLD, web=WEB | VOLUME | needs)
    _, running = play(before, deploy(GROUP, ROLLING, db=NEW | VOLUME, web=BROKEN | needs))
    assert running == {("shop/db.1", 1), ("shop/web.1", 1)}


@pytest.mark.long
def test_daemon_restarts_after_it_has_pruned_the_old_revision() -> None:
    restart = Fault(at=UPDATED_AT + 0.5, kind="crash", node="n1", seconds=0.5)
    assert play(*EDITS["at-once"], restart) == (0, {("shop/db.1", 2), ("shop/web.1", 2)})


@pytest.mark.long
@pytest.mark.parametrize("rollout", [{}, ROLLING], ids=["at-once", "rolling"])
@pytest.mark.parametrize(("old", "new"), [("db", "web"), ("web", "db")])
def test_replicated_volume_goes_to_a_workload_from_another_device(old, new, rollout) -> None:
    after = deploy(rollout, **{old: NEW, new: WEB | DATA})
    steps = (deploy(**{old: OLD | DATA, new: WEB}), replace(after, at=25.0))
    result = scenario.play(Script(seed=1, sites={"a": 2}, roles={}, steps=steps))
    assert not result.problems
    assert result.has_converged
    assert not any(each.startswith("rescues") for each in result.counts)


@pytest.mark.long
def test_workload_that_comes_to_share_a_volume_leaves_its_writer_running() -> None:
    after = deploy(ROLLING, db=OLD | VOLUME, web=WEB | VOLUME)
    steps = (BEFORE, replace(after, at=UPDATED_AT), Wait(at=40.0))
    with scenario.started(Script(seed=1, sites={"a": 1}, roles={}, steps=steps)) as run:
        assert [e.is_running for e in run.facts.runs("shop") if e.volumes] == [True, True]
