"""Simulates one rollout over a thousand devices and checks its invariants.

    ./dev python -m tests.sim.rollouts SEED

There are ten waves; 5 % of the devices are offline and 2 % are already broken. With odd seeds, the
new revision fails on some devices. With some seeds, devices go offline at random. The hub
occasionally loses its state. `./dev sim-rollouts` runs many seeds.
"""

import sys
from dataclasses import dataclass
from random import Random

from edge.rollout.shapes import Limit
from hub.rollouts.models import RolloutStep
from tests.support import virtual_fleet
from tests.support.virtual_fleet import VirtualFleet

DEVICES = 1_000
LEAVES = (0.0, 0.0, 0.0002)
"""Probability that a device goes offline per two seconds: never, or 20 % per hour."""


@dataclass(frozen=True)
class RolloutResult:
    """The outcome of one simulation."""

    seed: int
    phase: str
    reason: str
    lasted: float
    problems: tuple[str, ...]


def world_of(seed: int) -> VirtualFleet:
    chance = Random(f"rollout {seed}")
    limit = Limit(share=chance.choice((100, 500, 2_000)))
    site = chance.choice(("", "", "site"))
    world = virtual_fleet.large(seed, DEVICES, max_unavailable=limit, group_by=site)
    world.leaves = chance.choice(LEAVES)
    return world


def replay(seed: int) -> RolloutResult:
    """Run the simulation for a seed."""
    world = world_of(seed)
    stage = world.play()
    problems = [*world.problems, *_check_final_phase(world, stage)]
    return RolloutResult(
        seed=seed,
        phase=stage.memory.phase,
        reason=stage.memory.reason,
        lasted=world.now - virtual_fleet.START,
        problems=tuple(problems),
    )


def _check_final_phase(world: VirtualFleet, stage: RolloutStep) -> list[str]:
    right, phase = virtual_fleet.expected_phase(world), stage.memory.phase
    return [] if phase == right else [f"ended as {phase}, which is not {right}"]


def main() -> int:
    """Run one simulation and print its outcome."""
    ending = replay(int(sys.argv[1]))
    summary = f"{ending.phase} after {ending.lasted:.0f} s: {ending.reason or 'no remark'}"
    sys.stdout.write("\n".join([summary, *ending.problems]) + "\n")
    return 1 if ending.problems else 0


if __name__ == "__main__":
    sys.exit(main())
