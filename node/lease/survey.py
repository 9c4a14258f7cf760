"""The *lease survey*: a rebooted voter asks the site's devices how long their leases last.

The voter cannot know whether its disk was restored from a backup, so it may have forgotten that it
granted a lease extension. Without the survey, it would have to wait about a minute, until the
longest possible extension has ended. An answer stays true, because a device cannot extend a lease
afterwards without this voter's vote.
"""

import math

from msgspec import Struct, field

QUERY_INTERVAL = 0.5
"""Seconds until a device that has not answered is asked again."""


class LeaseSurvey(Struct, kw_only=True):
    """A voter's poll of the site's devices on how long their leases last, and the answers."""

    ends_at: float = 0.0
    """When every unknown lease has ended, even that of a device that never answers."""
    lease_ends: dict[str, float] = field(default_factory=dict)
    """Device ID → when the leases that the device held at the time of its answer will end."""
    limited_ends: dict[str, float] = field(default_factory=dict)
    """Device ID → an earlier `ends_at`, for the devices whose extensions are limited."""
    next_query_at: float = -math.inf

    @property
    def number(self) -> int:
        """Return the number that distinguishes this survey's answers from an earlier one's."""
        return int(self.ends_at * 1000)

    def record_answer(self, device: str, number: int, lease_end: float) -> None:
        if number == self.number:
            self.lease_ends.setdefault(device, lease_end)

    def silent_devices(self, devices: frozenset[str], now: float) -> list[str]:
        """Return the devices whose answer is still needed."""
        if now >= self.ends_at:
            return []
        silent = devices - self.lease_ends.keys()
        return sorted(each for each in silent if now < self._lease_end(each))

    def is_unknown_lease_possible(self, devices: frozenset[str], now: float) -> bool:
        if now >= self.ends_at:
            return False
        return any(now < self._lease_end(each) for each in devices)

    def _lease_end(self, device: str) -> float:
        return self.lease_ends.get(device, self.limited_ends.get(device, math.inf))
