"""The seed of every randomised test, so that a failure can be repeated."""

import os

DEFAULT_SEED = 1


def seed() -> int:
    """Return ``TUTTI_SEED``, which `./dev night` sets to a new number for each run."""
    return int(os.environ.get("TUTTI_SEED") or DEFAULT_SEED)
