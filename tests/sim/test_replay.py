"""A seed determines the simulation, whatever the process did before."""

import os
import subprocess
import sys

import pytest

from edge.sim import __main__ as sim


def digest(seed: int, kind: str) -> str:
    """Return the digest of the simulation's trace."""
    return sim.simulate_seed(seed, kind).digest


def test_the_trace_depends_only_on_the_seed() -> None:
    first = digest(7, "general")
    assert digest(7, "general") == first
    assert digest(8, "general") != first


@pytest.mark.long
def test_the_trace_does_not_depend_on_the_hash_seed() -> None:
    """Python's set order for strings differs between processes."""
    one, other = (digest_with(hash_seed) for hash_seed in ("1", "2"))
    assert one.startswith("digest ")
    assert one == other


def digest_with(hash_seed: str) -> str:
    """Run a simulation in a new process; return its last line of output."""
    done = subprocess.run(
        [sys.executable, "-m", "edge.sim", "7", "strict"],
        env={**os.environ, "PYTHONHASHSEED": hash_seed},
        capture_output=True,
        text=True,
        check=False,
    )
    return done.stdout.splitlines()[-1]
