"""The one table of strategies."""

from typing import get_args

from edge.rollout import strategies


def test_every_strategy_that_can_be_signed_is_in_the_table():
    """One that is missing would silently be taken for another."""
    assert tuple(strategies.STRATEGIES) == get_args(strategies.StrategyName)


def test_a_strategy_of_a_newer_hub_replaces_what_runs():
    """An older `edgectl` still shows how far such a rollout is."""
    assert strategies.get_strategy("rainbow") == strategies.get_strategy("rolling")
