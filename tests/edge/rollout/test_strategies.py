"""The table of rollout strategies."""

from typing import get_args

from edge.rollout import strategies


def test_table_has_every_strategy_name():
    """A missing one would silently get the defaults."""
    assert tuple(strategies.STRATEGIES) == get_args(strategies.StrategyName)


def test_unknown_strategy_counts_as_rolling():
    """An older `edgectl` can then still show the progress of a newer hub's rollout."""
    assert strategies.get_strategy("rainbow") == strategies.get_strategy("rolling")
