"""The former import path of `edge.rollout.windows`."""

from edge.rollout.windows import (
    DAY,
    LASTS_MAX,
    LASTS_MIN,
    YEARS_MAX,
    began_at,
    is_open,
    is_zone,
    malformed,
    opens_next,
    own_delay,
    problem,
)

__all__ = [
    "DAY",
    "LASTS_MAX",
    "LASTS_MIN",
    "YEARS_MAX",
    "began_at",
    "is_open",
    "is_zone",
    "malformed",
    "opens_next",
    "own_delay",
    "problem",
]
