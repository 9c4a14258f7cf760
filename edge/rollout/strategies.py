"""The rollout strategies and their properties. Add a new strategy here."""

from collections.abc import Mapping
from typing import Literal

from msgspec import Struct

StrategyName = Literal["rolling", "canary", "blue-green", "all-at-once"]


class Strategy(Struct, frozen=True, kw_only=True):
    """The properties that distinguish one rollout strategy from another."""

    waves: tuple[str, ...] = ("100%",)
    """The default waves, in manifest syntax."""
    is_limited: bool = True
    """Whether waves, ``max_unavailable`` and ``group_by`` limit the update."""
    has_two_sets: bool = False
    """Whether old replicas keep serving until the operator switches to the new (blue-green)."""


STRATEGIES: Mapping[str, Strategy] = {
    "rolling": Strategy(),
    "canary": Strategy(waves=("1", "100%")),
    "blue-green": Strategy(is_limited=False, has_two_sets=True),
    "all-at-once": Strategy(is_limited=False),
}


def get_strategy(name: str) -> Strategy:
    """Return a strategy by name; an unknown one (from a newer hub) gets defaults."""
    return STRATEGIES.get(name, Strategy())
