"""The oracle's record of stopped sites, and its own reading of a revision's holds."""

from collections.abc import Iterator
from dataclasses import dataclass
from math import inf

from msgspec.structs import replace

from edge.documents import Document, SiteStop
from edge.model import Workload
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


def held_workload(workload: Workload, site: str) -> Workload:
    """Return a workload with the parts of a site's held program that the simulator has."""
    for held in workload.held:
        if site in held.sites:
            program = {"image": held.image, "env": held.env, "value_tables": held.value_tables}
            return replace(workload, held=(), health=held.health, **program)
    return workload
