"""The oracle's record of stopped sites."""

from collections.abc import Iterator
from dataclasses import dataclass
from math import inf

from edge.documents import Document, SiteStop
from edge.names import deployment_of, parts_of, workload_of


@dataclass
class StopPeriod:
    stop: SiteStop
    began_at: float
    ended_at: float = inf

    def covers(self, slot: str, site: str) -> bool:
        stop = self.stop
        is_named = bool({"*", workload_of(slot)} & {*stop.workloads}) and parts_of(slot)[1] != "."
        return is_named and (deployment_of(slot), site) == (stop.name, stop.site)


class StopLog:
    def __init__(self) -> None:
        self.periods: list[StopPeriod] = []

    def record(self, document: Document, now: float) -> None:
        if not isinstance(document, SiteStop):
            return
        for period in self.current():
            if period.stop.stream == document.stream:
                period.ended_at = now
        if document.workloads:
            self.periods.append(StopPeriod(document, now))

    def current(self) -> Iterator[StopPeriod]:
        return (each for each in self.periods if each.ended_at == inf)

    def was_stopped(self, slot: str, site: str, since: float) -> bool:
        """Return whether a replica has been stopped at any time since then."""
        return any(each.covers(slot, site) and each.ended_at > since for each in self.periods)
