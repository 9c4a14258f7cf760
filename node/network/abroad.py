"""The other devices of a site, as connections need them: tunnels, and who runs what.

A device says under which of its addresses a container of it answers (`said`), signed as
all it says over the mesh. That counts only for who holds the slot, by the hub's plan or
by what the site settled since: whoever has a stolen device cannot draw the callers of a
service to it.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping

from msgspec import Struct

from edge.documents import Deployment, Plan, SiteSettings
from edge.model import Port, Serve
from edge.names import SLOT
from edge.placement.ports import function_port
from edge.services.policy import DOMAIN
from edge.trust import Ledger, authority
from netmesh.view import View
from node.containers.network import cable

MARK = "="
"""Before the slot in the key of what a device says: a slot alone is a claim to it."""
Workload = tuple[str, str]
"""Its deployment and its name."""
LanNames = Mapping[str, tuple[tuple[str, ...], tuple[str, ...]]]
"""Name → addresses, and ports as DNS spells them."""
COPIES_MAX = 8
"""Containers of one replica that are told of: two, unless a stop takes long."""
DEVICE = b"\1"
"""The place of a device itself, which no container has."""
SERVING = frozenset({"alive", "suspect"})


class TunnelEnd(Struct, frozen=True, kw_only=True):
    """A device at the other end of a tunnel."""

    device: str
    number: int
    key: str
    """WireGuard's public key, base64url."""
    address: str = ""
    """Where it was heard last, "" where only it can begin."""
    port: int = 0
    """Of the relay between us, 0 where there is none."""
    services: tuple[str, ...] = ()
    """Addresses of services that it leads to."""


class Remote(Struct, frozen=True, kw_only=True):
    """A replica on another device that takes connections, or still answers some."""

    deployment: str
    workload: str
    address: str = ""
    """"" where it takes no new ones."""
    others: tuple[str, ...] = ()
    """Addresses of copies that only answer what was asked before."""
    function: str = ""
    """Where its device takes POSTs for it: ``240.0.5.1 . 4711``."""


def said(address: str, others: Iterable[str] = ()) -> bytes:
    """Return what is announced of a replica here, by addresses of our own.

    ``address`` takes connections, "" for none; ``others`` are those that took some.
    """
    return bytes([cable.place(address), *sorted(map(cable.place, others))])


def said_of_function(port: int) -> bytes:
    """Return what stands before that where this device listens for a function."""
    return DEVICE + port.to_bytes(2)


def of_containers(body: bytes) -> bytes:
    """Return what an announcement says of containers."""
    return body[len(said_of_function(0)) :] if body.startswith(DEVICE) else body


def numbers(plan: Plan | None) -> dict[str, int]:
    """Return the number of each device; one that two were given belongs to nobody."""
    members = plan.members if plan else ()
    holders = Counter(each.number for each in members)
    return {
        each.device: each.number
        for each in members
        if each.number and holders[each.number] == 1
    }


def subnet(number: int) -> str:
    """Return how addresses of a device begin for its neighbours: ``240.0.5.``."""
    return f"240.{number >> 8}.{number & 255}."


def links(
    ledger: Ledger,
    given: Mapping[str, int],
    view: View,
    behind: Mapping[str, tuple[str, ...]],
) -> tuple[TunnelEnd, ...]:
    """Return the devices of the site that we may have a tunnel with.

    ``behind`` are the services of other sites that some of them lead to.
    """
    found = []
    for device, number in sorted(given.items()):
        member = ledger.members.get(device)
        if member is None or device == ledger.me or ledger.is_revoked(device):
            continue
        peer = view.peers.get(device)
        address = peer.address[0] if peer and peer.address else ""
        key = member.member.keys.wireguard
        found.append(
            TunnelEnd(
                device=device,
                number=number,
                key=key,
                address=address,
                services=behind.get(device, ()),
            )
        )
    return tuple(found)


def remotes(
    given: Mapping[str, int], view: View, holder: Callable[[str], str]
) -> tuple[Remote, ...]:
    """Return the containers of others that may be called; ``holder`` has each slot.

    Who has it no more may answer what it was asked before, and is asked nothing new.
    """
    return tuple(
        found
        for device, rumours in sorted(view.rumours.items())
        if device in given and _is_there(view, device)
        for key, body in sorted(rumours.items())
        if key.startswith(MARK)
        for slot in [key.removeprefix(MARK)]
        if (found := _remote(given[device], slot, body, holder(slot) == device))
    )


def _is_there(view: View, device: str) -> bool:
    peer = view.peers.get(device)
    return peer is not None and peer.state in SERVING


def _remote(number: int, slot: str, body: bytes, is_holder: bool) -> Remote | None:
    parts = SLOT.fullmatch(slot)
    port = int.from_bytes(body[1:3]) if body.startswith(DEVICE) else 0
    body = of_containers(body)
    places = [each for each in body if each]
    is_told = (places or port) and len(body) <= COPIES_MAX and all(body[1:])
    if parts is None or not is_told:
        return None
    if not all(cable.FIRST <= each <= cable.LAST for each in places):
        return None
    addresses = [f"{subnet(number)}{place}" if place else "" for place in body or b"\0"]
    first, *others = addresses if is_holder else ("", *filter(None, addresses))
    device = f"{subnet(number)}1"
    return Remote(
        deployment=parts["deployment"],
        workload=parts["workload"],
        address=first,
        others=(*others, device) if port else tuple(others),
        function=f"{device} . {port}" if port and is_holder else "",
    )


def shared(ledger: Ledger, device: str) -> dict[Workload, tuple[Port, ...]]:
    """Return the site-wide ports that a device answers on, by their workload.

    A scope's ports stay on the devices that have its labels. Deployments without a
    scope come first: where two ask for the same port, the first one gets it.
    """
    word = ledger.word_on(device)
    labels = word.labels if word else {}
    ordered = sorted(ledger.deployments.values(), key=lambda e: (bool(e.scope), e.name))
    return {
        (deployment.name, workload.name): workload.ports
        for deployment in ordered
        for workload in sorted(deployment.workloads, key=lambda each: each.name)
        if workload.publish == "site"
        and authority.signers_cover(
            ledger,
            deployment.scope,
            ledger.signed.get(deployment.stream, ()),
            lambda scope: scope.labels.items() <= labels.items(),
        )
    }


def lan_names(ledger: Ledger, view: View) -> LanNames:
    """Return what the LAN may ask for: name → addresses, and SRV records of its ports.

    That is what the whole site answers on, so each online device that has the port will
    do. Only where an operator wants it.
    """
    site = ledger.site_of(ledger.me)
    settings = ledger.newest(SiteSettings).get(site)
    if settings is None or not settings.dns or ledger.plan is None:
        return {}
    records: dict[str, tuple[tuple[str, ...], tuple[str, ...]]] = {}
    for member in ledger.plan.members:
        is_online = member.device == ledger.me or _is_there(view, member.device)
        if not (member.address and is_online):
            continue
        for (deployment, workload), ports in shared(ledger, member.device).items():
            name = f"{workload}.{deployment}.{DOMAIN}"
            addresses = records[name][0] if name in records else ()
            services = tuple(f"_{port.host}._{port.protocol}" for port in ports)
            records[name] = ((*addresses, member.address), services)
    return dict(sorted(records.items()))


def entrances(
    served: Mapping[Workload, Collection[Serve]],
    shared: Mapping[Workload, Collection[Port]],
    here: Collection[Workload],
) -> dict[Workload, tuple[Serve, ...]]:
    """Return on which of their ports containers here are reached by neighbours."""
    published = {
        own: {Serve(port=e.container, protocol=e.protocol) for e in several}
        for own, several in shared.items()
        if own in here
    }
    return {
        own: tuple(sorted({*served.get(own, ()), *published.get(own, ())}, key=str))
        for own in served.keys() | published.keys()
    }


def functions(deployments: Mapping[str, Deployment]) -> dict[Workload, int]:
    """Return the port of each function that is called by its name."""
    return {
        (name, each.name): function_port(each)
        for name, deployment in deployments.items()
        for each in deployment.workloads
        if function_port(each)
    }


def without_functions(
    served: Mapping[Workload, Collection[Serve]], http: Mapping[Workload, int]
) -> dict[Workload, tuple[Serve, ...]]:
    """Return the ports on which containers answer, not their device."""
    found = {
        own: tuple(e for e in several if (e.port, e.protocol) != (http.get(own), "tcp"))
        for own, several in served.items()
    }
    return {own: several for own, several in found.items() if several}
