"""A glance at what `./dev bench once` counts."""

from tests.bench import once


def test_no_moment_runs_twice_thanks_to_the_voters() -> None:
    """Without what they wrote down some do: the count sees doubles."""
    assert not once.counted(1, 100)["doubles"]
    assert once.counted(1, 100, has_notes=False)["doubles"]
