"""The former import path of `edge.rollout.windows`."""

from edge.rollout.windows import (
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
from edge.util.units import DAY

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
