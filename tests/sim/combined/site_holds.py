"""The oracle's record of `edgectl rollout hold`."""

from dataclasses import dataclass
from math import inf

from edge.documents import Document, SiteStop, Tombstone


@dataclass
class HoldPeriod:
    name: str
    site: str
    revision: int
    began_at: float
    ended_at: float = inf


class HoldLog:
    def __init__(self) -> None:
        self.periods: list[HoldPeriod] = []

    def record(self, document: Document, now: float) -> None:
        if isinstance(document, Tombstone):
            for period in self.since(document.name, now):
                period.ended_at = now
        if not isinstance(document, SiteStop):
            return
        if self.current(document.name).get(document.site, 0) == document.held_at:
            return
        for period in self.since(document.name, now):
            if period.site == document.site:
                period.ended_at = now
        if document.held_at:
            self.periods.append(HoldPeriod(document.name, document.site, document.held_at, now))

    def since(self, name: str, at: float) -> list[HoldPeriod]:
        """Return a deployment's holds that have been in force at any time since then."""
        return [each for each in self.periods if each.name == name and each.ended_at > at]

    def current(self, name: str) -> dict[str, int]:
        """Return the revision of each held site."""
        return {e.site: e.revision for e in self.periods if e.name == name and e.ended_at == inf}
