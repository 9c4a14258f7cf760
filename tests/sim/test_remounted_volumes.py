"""A replica fails over while its volume is not mounted, and a later revision mounts it again."""

import pytest
from msgspec.structs import replace

from tests.sim.combined import scenario, script
from tests.sim.combined.script import Fault, Script, Step, Wait
from tests.sim.enumeration.transitions import DATA, OLD, PINNED, ROLLING, VOLUME, deploy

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
