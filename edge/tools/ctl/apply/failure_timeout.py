"""Finds the leases that are too short for a site's failure timeout."""

from collections.abc import Iterator

from edge.documents import SiteNetwork
from edge.tools.ctl.fleet.fleet import Fleet


def shorter_leases(fleet: Fleet, network: SiteNetwork) -> Iterator[str]:
    """Yield a site's workloads whose lease is too short for the site's failure timeout."""
    replicas = (each for each in fleet.snapshot.replicas() if each.site == network.site)
    placed = {(each.deployment, each.workload) for each in replicas}
    for name, deployment in sorted(fleet.snapshot.deployments().items()):
        for workload in deployment.workloads:
            has_lease = workload.needs_voters and (name, workload.name) in placed
            if has_lease and workload.required_lease < sufficient_lease(network.failure_timeout):
                yield f"{name}/{workload.name}"


def sufficient_lease(stall: float) -> float:
    """Return a lease that outlasts a stall, which may begin just before its renewal."""
    return 2 * stall + 3 if stall else 0.0
