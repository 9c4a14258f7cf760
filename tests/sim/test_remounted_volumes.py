"""A replica fails over while its volume is not mounted, and a later revision mounts it again."""

import pytest
from msgspec.structs import replace

from tests.sim.combined import scenario, script
from tests.sim.combined.script import Command, Fault, Script, Step, Wait
from tests.sim.enumeration.transitions import DATA, OLD, PER_SITE, PINNED, ROLLING, VOLUME, deploy

pytestmark = pytest.mark.long
REMOUNTED_AT = 45.0
REPLICATED = DATA | {"failover": "available"}


def remount(settings: dict, rollout: dict, outage: float, devices: int = 3) -> Script:
    """The original is on n1, which loses power 15 seconds before the last deploy."""
    unmount = deploy(db=OLD)
    steps: tuple[Step, ...] = (
        deploy(db=OLD | REPLICATED),
        replace(unmount, line=f"{unmount.line} --leave-data", at=22.0),
        Fault(at=30.0, kind="kill", node="n1", seconds=outage),
        replace(deploy(rollout, db=OLD | VOLUME | settings), at=REMOUNTED_AT),
        Wait(at=85.0),
    )
    return Script(seed=1, sites={"a": devices}, roles={}, steps=steps)


def assert_only_original_is_used(run: scenario.CombinedRun) -> None:
    containers = run.simulation.container_runs
    assert {each.node for each in containers if each.version == 2} > {"n1"}
    assert {each.node for each in containers if each.version == 3} == {"n1"}
    assert [each.version for each in containers if each.is_running] == [3]


@pytest.mark.parametrize("rollout", [{}, ROLLING], ids=["at-once", "rolling"])
def test_replica_returns_to_its_data(rollout: dict) -> None:
    with scenario.started(remount({}, rollout, outage=5.0)) as run:
        assert_only_original_is_used(run)


@pytest.mark.parametrize("rollout", [{}, ROLLING], ids=["at-once", "rolling"])
def test_replica_without_failover_waits_for_its_data(rollout: dict) -> None:
    with scenario.started(remount(PINNED, rollout, outage=30.0, devices=2)) as run:
        assert_only_original_is_used(run)


@pytest.mark.parametrize("line", ["rollout abort shop --yes", "rollout undo shop --yes"])
def test_rollback_after_a_failover_waits_for_the_data(line: str) -> None:
    unmount = deploy({"rollout": {"healthy_for": "60s"}}, db=OLD | {"failover": "available"})
    steps: tuple[Step, ...] = (
        deploy(db=OLD | VOLUME | PINNED),
        replace(unmount, line=f"{unmount.line} --leave-data", at=22.0),
        Fault(at=30.0, kind="kill", node="n1", seconds=30.0),
        Command(at=45.0, line=line),
        Wait(at=85.0),
    )
    with scenario.started(Script(seed=1, sites={"a": 3}, roles={}, steps=steps)) as run:
        assert {each.node for each in run.simulation.container_runs} > {"n1"}
        assert_volume_is_only_on_n1(run)


@pytest.mark.parametrize("every", [{}, PER_SITE], ids=["numbered", "site"])
def test_one_of_several_replicas_returns_to_its_data(every: dict) -> None:
    pair = OLD | every | {"replicas": 2}
    unmount = deploy(db=pair | {"failover": "available"})
    steps: tuple[Step, ...] = (
        deploy(db=pair | VOLUME | PINNED),
        replace(unmount, line=f"{unmount.line} --leave-data", at=22.0),
        Fault(at=30.0, kind="kill", node="n1", seconds=5.0),
        replace(deploy(db=pair | VOLUME | PINNED), at=REMOUNTED_AT),
        Wait(at=85.0),
    )
    with scenario.started(Script(seed=1, sites={"a": 3}, roles={}, steps=steps)) as run:
        places = [
            {(each.slot, each.node) for each in run.simulation.container_runs if each.version == n}
            for n in (1, 2, 3)
        ]
    assert places[0] == places[2] < places[1]


@pytest.mark.parametrize("delay", [-1.0, 0.1, 0.3, 0.6, 2.0])
def test_failure_during_the_deploy_does_not_move_the_volume(delay: float) -> None:
    unmount = deploy(db=OLD | {"failover": "available"})
    kill = Fault(at=REMOUNTED_AT + delay, kind="kill", node="n1", seconds=30.0)
    again = replace(deploy(ROLLING, db=OLD | VOLUME | PINNED), at=REMOUNTED_AT)
    steps: tuple[Step, ...] = (
        deploy(db=OLD | VOLUME | PINNED),
        replace(unmount, line=f"{unmount.line} --leave-data", at=22.0),
        *sorted((kill, again), key=lambda each: each.at),
        Wait(at=110.0),
    )
    with scenario.started(Script(seed=1, sites={"a": 3}, roles={}, steps=steps)) as run:
        assert_volume_is_only_on_n1(run)


def assert_volume_is_only_on_n1(run: scenario.CombinedRun) -> None:
    containers = run.simulation.container_runs
    assert {each.node for each in containers if each.volumes} == {"n1"}
    assert [bool(each.volumes) for each in containers if each.is_running] == [True]


def test_standby_gets_the_data_when_the_original_returns() -> None:
    with scenario.started(remount(REPLICATED, ROLLING, outage=5.0, devices=2)) as run:
        simulation = run.simulation
        rows = simulation.nodes["n2"].storage.volumes["shop", "data"].files.rows
        assert set(rows) == set(range(len(simulation.oracle.writes)))
        assert [each.version for each in simulation.container_runs if each.is_running] == [3]


@pytest.mark.parametrize("when", ["after", "soon-after"])
def test_deploy_is_refused_until_the_other_volume_has_moved(when: str) -> None:
    with scenario.started(script.load_stored(f"remount-{when}-a-move-with-other-data")) as run:
        assert not run.finish().problems
        assert [each.exit_code for each in run.operator.processes] == [0, 0, 0, 1, 0, 0]
