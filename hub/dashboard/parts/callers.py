"""A site's services with their allowed callers (network policy), and its tunnels."""

from collections.abc import Iterable, Sequence

from msgspec import Struct

from edge.legible import few
from edge.services import policy
from hub.dashboard.seen.badges import Sign
from hub.dashboard.seen.devices import DeviceLine
from hub.dashboard.seen.picture import Picture
from hub.dashboard.seen.replicas import SERVES_FIRST, Replica


class Called(Struct, frozen=True, kw_only=True):
    """A service that runs at a site, with its health and allowed callers."""

    name: str
    """``shop/db``."""
    deployment: str
    callers: str
    badge: Sign
    state: str


class Way(Struct, frozen=True, kw_only=True):
    """A tunnel to another site."""

    site: str
    ends: str
    """The gateway devices at its two ends."""
    badge: Sign
    state: str


def tunnels(snapshot: Picture, site: str) -> Sequence[Way]:
    """Return a site's tunnels to other sites, and whether each carries traffic."""
    ledger = snapshot.rollouts.fleet.ledger
    plan = ledger.plans.get(site)
    return tuple(
        Way(
            site=gateway.site,
            ends=" ↔ ".join(
                ledger.members[each].member.name
                for each in (gateway.by, gateway.device)
                if each in ledger.members
            ),
            badge="ok" if gateway.port in snapshot.passing else "down",
            state="connected" if gateway.port in snapshot.passing else "no traffic",
        )
        for gateway in (plan.doors if plan else ())
    )


def at(snapshot: Picture, devices: Iterable[DeviceLine]) -> Sequence[Called]:
    """Return the services that have a replica on these devices, by name."""
    replicas: dict[str, list[Replica]] = {}
    for item in devices:
        for replica in item.replicas:
            replicas.setdefault(replica.workload, []).append(replica)
    deployments = snapshot.rollouts.fleet.ledger.deployments
    here = {name.partition("/")[0] for name in replicas}
    served = policy.services({k: v for k, v in deployments.items() if k in here})
    return tuple(
        _service(item.deployment, item.name, callers, replicas[item.name])
        for item in served
        if item.name in replicas
        for callers in [policy.callers(deployments, item.deployment, item.workload)]
    )


def _service(
    deployment: str,
    name: str,
    callers: Iterable[tuple[str, str]],
    replicas: Sequence[Replica],
) -> Called:
    others = [f"{owner}/{caller}" for owner, caller in callers if owner != deployment]
    healthy = sum(each.badge == "ok" for each in replicas)
    return Called(
        name=name,
        deployment=deployment,
        callers=few([f"all of {deployment}", *others]),
        badge=min((each.badge for each in replicas), key=SERVES_FIRST.index),
        state=f"{healthy} of {len(replicas)} healthy",
    )
