"""Invariants of `state_machine.step`, over simulated fleets and arbitrary input."""

import math

import msgspec
import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from msgspec.structs import replace

from edge.documents import Control
from edge.rollout.shapes import Rollout
from hub.rollouts import state_machine
from hub.rollouts.models import (
    RolloutProgress,
    RolloutReplica,
    RolloutScope,
    UnexpectedUpdatedReplica,
)
from tests.support import virtual_fleet
from tests.support.strategies import values
from tests.support.virtual_fleet import NEW, OLD, VirtualFleet

SEEDS = st.integers(min_value=0, max_value=2**32)
NODES = st.integers(min_value=0, max_value=9).map(lambda number: f"n{number}")
VERSIONS = st.sampled_from((0, OLD, NEW, 7))
SLOTS = st.lists(NODES, unique=True, max_size=6)


def units(names: list[str]) -> st.SearchStrategy[tuple[RolloutReplica, ...]]:
    return st.tuples(
        *(
            st.builds(
                RolloutReplica,
                slot=st.just(f"web/web@{name}"),
                node=st.just(name),
                site=st.sampled_from(("a", "b")),
                wave=st.integers(min_value=-1, max_value=40),
                running=VERSIONS,
                assigned=VERSIONS,
                healthy=st.booleans(),
                is_failing=st.booleans(),
                proved=st.booleans(),
                bad=st.booleans(),
                online=st.booleans(),
                can_roll_back=st.booleans(),
            )
            for name in names
        )
    )


def scopes() -> st.SearchStrategy[RolloutScope]:
    return st.builds(
        RolloutScope,
        deployment=st.just("web"),
        version=st.just(NEW),
        fallback=st.just(OLD),
        units=SLOTS.flatmap(units),
        control=st.none() | values(Control),
        is_aborted=st.booleans(),
        strays=st.just(())
        | st.tuples(st.builds(UnexpectedUpdatedReplica, online=st.booleans(), node=NODES)),
        presence_known_at=st.sampled_from((0.0, 50.0, math.inf)),
    )


@given(values(Rollout), st.none() | values(RolloutProgress), scopes(), st.floats(0, 1e10))
def test_step_never_raises(
    limits: Rollout,
    memory: RolloutProgress | None,
    fleet: RolloutScope,
    now: float,
) -> None:
    result = state_machine.step(limits, memory, fleet, now)
    assert set(result.versions) == {unit.slot for unit in fleet.units}
    kept = msgspec.json.encode(result.memory)
    assert msgspec.json.decode(kept, type=RolloutProgress) == result.memory


@given(SEEDS, st.sampled_from((0.0, 0.05)), st.sampled_from((0.0, 0.01)))
def test_every_rollout_ends_within_its_limits(seed: int, forgets: float, leaves: float) -> None:
    """Devices come, go and fail, and the hub loses its memory."""
    world = virtual_fleet.small(seed)
    world.forgets, world.leaves = forgets, leaves
    world.play()
    assert world.problems == []


@given(SEEDS)
def test_only_failures_caused_by_the_new_revision_fail_the_rollout(seed: int) -> None:
    world = virtual_fleet.small(seed)
    phase = world.play().memory.phase
    guilty = [box for box in world.boxes if box.bad and not box.is_broken]
    fails = world.rollout.on_failure == "rollback"
    assert (phase == "failed") == bool(guilty and fails)
    assert not (guilty and phase == "done")


@given(SEEDS)
@example(11811)
def test_losing_the_memory_does_not_change_the_verdict(seed: int) -> None:
    """Exception: if only the last unit failed, a pause looks like a late failure."""
    kept, lost = (always_online(seed) for _ in range(2))
    lost.forgets, lost.losses = 0.1, 1
    phase, lost_phase = kept.play().memory.phase, lost.play().memory.phase
    others = [unit for unit in kept.fleet().units if unit.online and not unit.bad]
    is_last = phase == "paused" and all(unit.proved for unit in others)
    assert lost_phase == ("done" if is_last and lost_phase == "done" else phase)
    assert lost.problems == []


def always_online(seed: int) -> VirtualFleet:
    world = virtual_fleet.small(seed)
    for box in world.boxes:
        box.returns_at = 0.0
    return world


@pytest.mark.slow
@given(SEEDS, st.integers(min_value=0, max_value=60))
def test_abort_returns_every_device_to_the_old_revision(seed: int, ticks: int) -> None:
    world = virtual_fleet.small(seed)
    world.step()
    for _ in range(ticks):
        world.tick()
        world.step()
    world.say("abort")
    world.say("resume")
    result = world.settle(600)
    assert result.memory.verdict in {"aborted", "failed"}
    assert {box.runs for box in world.boxes} == {OLD}
    assert world.problems == []


@given(SEEDS)
@example(109)  # a device returns after all online ones have passed
def test_pause_starts_no_further_update(seed: int) -> None:
    world = virtual_fleet.small(seed)
    world.step()
    world.tick()
    world.say("pause")
    before = nodes_on_new(world)
    result = world.settle(20)
    assert nodes_on_new(world) <= before
    if result.memory.phase == "paused":
        world.say("resume")
        world.play()
    assert world.problems == []


def nodes_on_new(world: VirtualFleet) -> set[str]:
    return {box.node for box in world.boxes if NEW in {box.assigned, box.runs}}


@given(SEEDS)
def test_newer_revision_starts_from_the_running_revisions(seed: int) -> None:
    world = virtual_fleet.small(seed)
    world.play(20)
    fleet = world.fleet()
    units_now = tuple(replace(u, proved=False, bad=False) for u in fleet.units)
    newer = RolloutScope(deployment="web", version=3, fallback=OLD, units=units_now)
    result = state_machine.step(world.rollout, None, newer, world.now)
    runs = {unit.slot: {unit.running, unit.assigned, OLD} for unit in units_now}
    for unit in units_now:
        version = result.versions[unit.slot]
        assert version in runs[unit.slot] or (version == 3 and unit.wave == 0)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [pytest.param(0, marks=pytest.mark.long), 1])
def test_thousand_devices_end_with_the_right_verdict(seed: int) -> None:
    """Ten waves, 5 % offline, 2 % already broken; with seed 1 the revision breaks some."""
    world = virtual_fleet.large(seed)
    result = world.play()
    assert result.memory.phase == virtual_fleet.expected_phase(world)
    assert world.problems == []
