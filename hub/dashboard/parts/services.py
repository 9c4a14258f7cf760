"""A site's services with their allowed callers (network policy), and its tunnels."""

from collections.abc import Iterable, Sequence

from msgspec import Struct

from edge.services import policy
from edge.util.text_utils import join_truncated
from hub.dashboard.model.badges import Badge
from hub.dashboard.model.devices import DeviceSummary
from hub.dashboard.model.replicas import BADGES_HEALTHIEST_FIRST, ReplicaSummary
from hub.dashboard.model.snapshot import DashboardSnapshot


class SiteService(Struct, frozen=True, kw_only=True):
    """A service that runs at a site, with its health and allowed callers."""

    name: str
    """The service's name as ``deployment/workload``, such as ``shop/db``."""
    deployment: str
    callers: str
    badge: Badge
    state: str


class SiteTunnel(Struct, frozen=True, kw_only=True):
    """A tunnel to another site."""

    site: str
    ends: str
    """The names of the gateway devices at the tunnel's two ends."""
    badge: Badge
    state: str


def list_site_tunnels(snapshot: DashboardSnapshot, site: str) -> Sequence[SiteTunnel]:
    """Return a site's tunnels to other sites, and whether each carries traffic."""
    ledger = snapshot.rollouts.fleet.ledger
    plan = ledger.plans.get(site)
    if plan is None:
        return ()
    return tuple(
        SiteTunnel(
            site=gateway.site,
            ends=" ↔ ".join(
                ledger.members[each].member.name
                for each in (gateway.by, gateway.device)
                if each in ledger.members
            ),
            badge="ok" if gateway.port in snapshot.active_relay_ports else "down",
            state="connected" if gateway.port in snapshot.active_relay_ports else "no traffic",
        )
        for gateway in plan.doors
    )


def site_services(
    snapshot: DashboardSnapshot, devices: Iterable[DeviceSummary]
) -> Sequence[SiteService]:
    """Return the services that have a replica on these devices, by name."""
    replicas: dict[str, list[ReplicaSummary]] = {}
    for device in devices:
        for replica in device.replicas:
            replicas.setdefault(replica.workload, []).append(replica)
    deployments = snapshot.rollouts.fleet.ledger.deployments
    here = {name.partition("/")[0] for name in replicas}
    served = policy.list_services({k: v for k, v in deployments.items() if k in here})
    services = []
    for service in served:
        if running := replicas.get(service.name):
            own = service.deployment
            callers = policy.allowed_callers(deployments, own, service.workload)
            others = [f"{owner}/{caller}" for owner, caller in callers if owner != own]
            siblings = policy.sibling_callers(deployments, service)
            inside = [f"all of {own}" if each == "*" else f"{own}/{each}" for each in siblings]
            badges = [each.badge for each in running]
            row = SiteService(
                name=service.name,
                deployment=own,
                callers=join_truncated([*inside, *others]),
                badge=min(badges, key=BADGES_HEALTHIEST_FIRST.index),
                state=f"{badges.count('ok')} of {len(badges)} healthy",
            )
            services.append(row)
    return services
