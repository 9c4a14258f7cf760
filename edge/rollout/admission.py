"""Admits disruptions within ``max_unavailable``, and on one device of each site at a time.

Rollouts, secret rotations and upgrades share this rule. Each decides for itself what counts as
unavailable, and in which order devices ask.
"""

from collections import defaultdict


class Admission:
    """The room that is left during one decision."""

    def __init__(self, allowed: int, *, is_one_per_site: bool) -> None:
        # With a budget of zero, the new replica starts beside the old one.
        self.limit = max(1, allowed)
        self._used = 0
        self._is_one_per_site = is_one_per_site
        self._admitted: dict[str, set[str]] = defaultdict(set)
        self._down: dict[str, set[str]] = defaultdict(set)

    def admit(self, site: str, node: str, cost: int = 1) -> None:
        """Count a disruption that is under way or begins now."""
        self._used += cost
        self._admitted[site].add(node)

    def count_down(self, site: str, node: str) -> None:
        """Count a replica that is unavailable for another reason."""
        self._used += 1
        self._down[site].add(node)

    def has_room(self, cost: int = 1) -> bool:
        """Return whether a disruption fits. One that makes nothing more unavailable always does."""
        return cost <= max(0, self.limit - self._used)

    def site_blocker(self, site: str, node: str, *, waits_for_down: bool = False) -> str:
        """Return the device at the same site that ``node`` must wait for, or ""."""
        if not self._is_one_per_site:
            return ""
        busy = self._admitted[site] | self._down[site] if waits_for_down else self._admitted[site]
        return min(busy - {node}, default="")
