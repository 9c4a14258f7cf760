"""The oracle's record of stops and replica counts."""

from collections.abc import Iterator
from dataclasses import dataclass
from math import inf

from edge.documents import Deployment, Document, SiteStop
from edge.model import Workload
from edge.names import deployment_of, parts_of, workload_of


@dataclass
class StopPeriod:
    stop: SiteStop
    began_at: float
    ended_at: float = inf

    def covers(self, slot: str, site: str) -> bool:
        return _covers(self.stop, slot, site)


def _covers(stop: SiteStop, slot: str, site: str) -> bool:
    is_named = bool({"*", workload_of(slot)} & {*stop.workloads})
    is_here = not stop.site or (site == stop.site and parts_of(slot)[1] != ".")
    return is_named and is_here and deployment_of(slot) == stop.name


class StopLog:
    def __init__(self) -> None:
        self.periods: list[StopPeriod] = []
        self._fleet_orders: dict[str, SiteStop] = {}

    def record(self, document: Document, now: float) -> None:
        if not isinstance(document, SiteStop):
            return
        if not document.site:
            self._fleet_orders[document.name] = document
        for period in self.current():
            if period.stop.stream == document.stream:
                period.ended_at = now
        if document.workloads and not document.until:
            self.periods.append(StopPeriod(document, now))

    def current(self) -> Iterator[StopPeriod]:
        return (each for each in self.periods if each.ended_at == inf)

    def was_stopped(self, slot: str, site: str, since: float) -> bool:
        """Return whether a replica has been stopped at any time since then."""
        return any(each.covers(slot, site) and each.ended_at > since for each in self.periods)

    def is_stopped_in(self, revision: Deployment, slot: str) -> bool:
        """Return whether a replica is stopped everywhere, perhaps only up to a later revision."""
        order = self._order_for(revision)
        return order is not None and _covers(order, slot, "")

    def count(self, revision: Deployment, workload: Workload) -> int:
        """Return a workload's number of replicas in all or per site, after `edgectl scale`."""
        written = workload.replicas or (1 if workload.every == "site" else 0)
        order = self._order_for(revision)
        is_single = workload.replicate or (revision.together and (workload.every or workload.ports))
        if order is None or (is_single and written):
            return written
        counts = order.replicas_per_site if workload.every else order.replicas
        return counts.get(workload.name, written)

    def _order_for(self, revision: Deployment) -> SiteStop | None:
        order = self._fleet_orders.get(revision.name)
        return order if order and not 0 < order.until <= revision.version else None
