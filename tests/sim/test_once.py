"""A short run of the count that `./dev bench once` makes."""

import pytest

from tests.bench import once


@pytest.mark.long
def test_voter_records_prevent_duplicate_scheduled_runs() -> None:
    """Without the records there are duplicates, which shows that the count detects them."""
    assert not once.simulate_sites(1, 100)["doubles"]
    assert once.simulate_sites(1, 100, has_notes=False)["doubles"]
