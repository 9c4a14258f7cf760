"""The same seed gives the same world, whatever else the process did before."""

import os
import subprocess
import sys

import pytest

from edge.sim import __main__ as sim


def digest(seed: int, kind: str) -> str:
    """The identity of everything that happened."""
    return sim.replay(seed, kind).digest


def test_same_seed_gives_the_same_trace_and_another_another() -> None:
    """Or no failure could be looked at twice, or every world were the same."""
    first = digest(7, "general")
    assert digest(7, "general") == first
    assert digest(8, "general") != first


@pytest.mark.long
def test_order_of_sets_changes_nothing() -> None:
    """Python orders strings in sets by a seed of each process."""
    one, other = (digest_with(hash_seed) for hash_seed in ("1", "2"))
    assert one.startswith("digest ")
    assert one == other


def digest_with(hash_seed: str) -> str:
    """The last line of a process that plays a world."""
    done = subprocess.run(
        [sys.executable, "-m", "edge.sim", "7", "strict"],
        env={**os.environ, "PYTHONHASHSEED": hash_seed},
        capture_output=True,
        text=True,
        check=False,
    )
    return done.stdout.splitlines()[-1]
