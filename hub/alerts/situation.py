"""What the conditions of alerts look at, at one moment."""

from collections.abc import Mapping

from msgspec import Struct, field

from edge.names import NodeName
from hub.fleet.devices import Standing
from hub.fleet.neighbours import Contact
from hub.rollouts.under_way import Course
from hub.store.state import FleetView

WINDOW = 3600.0
"""Seconds."""


class Situation(Struct, frozen=True, kw_only=True):
    """The fleet as it is ``now``, and what was counted over the last hour."""

    view: FleetView
    now: float
    courses: Mapping[str, Course] = field(default_factory=dict)
    """Deployment → its rollout as it was last decided."""
    stranded: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Deployment → devices that only an operator's word brings along."""
    returns: Mapping[str, int] = field(default_factory=dict)
    """Device's name → how often it came back to the broker."""
    restarts: Mapping[str, int] = field(default_factory=dict)
    """``slot on device`` → how often the container was started again."""
    clocks: Mapping[str, float] = field(default_factory=dict)
    """Device's name → seconds that its clock is ahead."""
    quiet: frozenset[str] = frozenset()
    """Sites at which somebody works."""

    def link(self, standing: Standing) -> Contact:
        """Return how a device is connected."""
        unknown = Contact(word="heard" if standing.is_reporting else "offline")
        return self.view.links.get(NodeName(standing.name), unknown)

    @property
    def members(self) -> tuple[Standing, ...]:
        """Return the devices that may run something, by name."""
        standings = self.view.standings.values()
        return tuple(e for e in standings if e.is_approved and not e.is_revoked)


class Tally(Struct, frozen=True, kw_only=True):
    """Counters as they were last, and when they rose."""

    last: Mapping[str, int] = field(default_factory=dict)
    rises: Mapping[str, tuple[tuple[float, int], ...]] = field(default_factory=dict)
    """Subject → when it rose and by how much; those of the window."""

    @property
    def counts(self) -> dict[str, int]:
        """Return how often each of them happened within the window."""
        return {
            key: sum(count for _, count in each) for key, each in self.rises.items()
        }


def count(tally: Tally, counters: Mapping[str, int], now: float) -> Tally:
    """Return the tally after a look; what is seen first has not risen yet."""
    rises: dict[str, tuple[tuple[float, int], ...]] = {}
    for key, value in counters.items():
        rise = max(0, value - tally.last.get(key, value))
        fresh = ((now, rise),) if rise else ()
        kept = (e for e in tally.rises.get(key, ()) if 0 <= now - e[0] < WINDOW)
        if found := (*kept, *fresh):
            rises[key] = found
    return Tally(last=dict(counters), rises=rises)
