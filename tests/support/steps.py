"""How much work something is, counted and never timed."""

import sys
from collections.abc import Callable


def taken(work: Callable[[], object]) -> int:
    """Return how many functions it calls."""
    count = 0

    def note(_frame: object, event: str, _more: object) -> None:
        nonlocal count
        count += event in {"call", "c_call"}

    before = sys.getprofile()
    sys.setprofile(note)
    try:
        work()
    finally:
        sys.setprofile(before)
    return count
