"""The seed for the fuzz tests."""

import pytest

from tests.support import seeds


@pytest.fixture
def seed() -> int:
    """Return the seed; pytest shows it with a failure."""
    print(f"TUTTI_SEED={seeds.seed()}")  # noqa: T201
    return seeds.seed()
