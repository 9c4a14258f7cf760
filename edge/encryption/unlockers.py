"""Decides who gets a key slot.

A slot is as weak as the place of its unlocker's private key, whatever that unlocker checks. So by
default a device makes no slot for a key that can be stolen with it.
"""

from collections.abc import Iterator, Mapping, Sequence
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network

from msgspec import Struct, structs

from edge import sealing
from edge.documents import Trust
from edge.encryption import labels
from edge.encryption.reasons import Reason
from edge.encryption.slots import SlotFile, Unlocker
from edge.names import UNLOCK_NEIGHBOUR_LABEL
from edge.trust import Ledger, authority, secrets

NEIGHBOUR_SLOTS_MAX = 16
"""Keeps the rehearsals at a large site from growing with the square of its size."""
ADDRESS_CHECK_INTERVAL = 6 * 3600.0
"""Seconds between a device's rehearsals with the hub, unless it reconnects earlier."""
ROOT_KEY_NAME = "root key"
IPV6_LAN_BITS = 64
IPV6_SITE_BITS = 48
PRIVATE_NETWORKS = (
    "10.0.0.0/8",
    "100.64.0.0/10",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "172.16.0.0/12",
    "192.168.0.0/16",
    "::/64",
    "fc00::/7",
    "fe80::/10",
)


class HubRoute(Struct, frozen=True, kw_only=True):
    """How a device reaches its hub."""

    address: str
    """The device's address as the hub sees it, from `site_address`."""
    hub_addresses: Sequence[str]
    """The addresses of all hubs, as the device resolves them."""
    local_networks: Sequence[str]
    """The subnets of the device's interfaces."""
    is_portable: bool = False
    """Whether the route leads through a proxy or VPN that also works from elsewhere."""
    is_shared: bool | None = False
    """Whether another site has that address; None if the hub has not run long enough to know."""


def encrypted_devices(ledger: Ledger) -> list[str]:
    """Return the IDs of the encrypted devices, including revoked ones."""
    return [e for e in ledger.members if labels.is_encrypted(ledger.labels_of(e))]


def site_address(address: str) -> str:
    """Return an IPv4 address, or the /64 of an IPv6 address, whose other bits change often."""
    parsed = _parse_address(address)
    if isinstance(parsed, IPv4Address):
        return str(parsed)
    return str(ip_network((parsed, IPV6_LAN_BITS), strict=False))


def is_in_networks(address: str, networks: Sequence[str]) -> bool:
    parsed = _parse_address(address)
    return any(parsed in ip_network(each, strict=False) for each in networks)


def is_private(address: str) -> bool:
    return is_in_networks(address, PRIVATE_NETWORKS)


def find_hub_problem(route: HubRoute, own_labels: Mapping[str, str]) -> Reason | None:
    """Return why the hub must not have a slot, or None if it may."""
    seen = _parse_address(route.address)
    # A hub behind the site's own router has the site's public address or IPv6 prefix.
    site = f"{seen}/{IPV6_SITE_BITS}" if isinstance(seen, IPv6Address) else str(seen)
    nearby = (*route.local_networks, site, "127.0.0.0/8", "::1")
    if any(is_in_networks(each, nearby) for each in route.hub_addresses):
        return Reason.HUB_AT_SITE
    if labels.unlocks_from_anywhere(own_labels):
        return None
    if is_private(route.address):  # a hub in another subnet of the site, or a NAT in front of it
        return Reason.PRIVATE_ADDRESS
    if route.is_portable:
        return Reason.PROXY
    return Reason.SHARED_ADDRESS if route.is_shared else None


def record_route(stored: SlotFile, route: HubRoute, own_labels: Mapping[str, str]) -> SlotFile:
    """Return a slot file with a route's address and verdict, for `choose_unlockers`."""
    problem = find_hub_problem(route, own_labels)
    if problem == Reason.PROXY and stored.of_kind("hub"):
        return stored  # a fallback route must not cost the slot for the usual one
    was_shared = (stored.address, stored.hub_problem) == (route.address, Reason.SHARED_ADDRESS)
    if was_shared and not problem and route.is_shared is None:
        return stored
    return structs.replace(stored, address=route.address, hub_problem=problem or "")


def choose_unlockers(
    ledger: Ledger, own_labels: Mapping[str, str], stored: SlotFile
) -> tuple[Unlocker, ...]:
    """Return the unlockers of the device ``ledger.me``, given its last address check."""
    trust = ledger.trust
    if trust is None or ledger.is_hidden("trust"):
        return tuple(each.unlocker for each in stored.slots)  # a damaged file removes nobody
    # An operator must not rely on an address that a thief can have too, or that was not checked.
    is_site_address = not stored.hub_problem and not labels.unlocks_from_anywhere(own_labels)
    address = stored.address if is_site_address else ""
    unlockers = [*_operators(trust, address), *_neighbours(ledger, own_labels)]
    if stored.address and not stored.hub_problem:
        keys = sorted({sealing.exchange_of(each.key) for each in trust.hubs})
        unlockers += (Unlocker(kind="hub", name="hub", key=e, address=address) for e in keys)
    return tuple(each for each in unlockers if sealing.can_seal(each.key))


def neighbour_key(
    ledger: Ledger, device: str, neighbour: str, own_labels: Mapping[str, str]
) -> str:
    """Return the key with which ``neighbour`` may unlock ``device``, or "" if it may not.

    A join file on a stolen card can enrol a device, so the neighbour needs an operator's approval.
    That must cover every scope of the device, or a scoped operator could open others' data.
    """
    if neighbour == device or ledger.site_of(neighbour) != ledger.site_of(device):
        return ""
    needed = secrets.approvers(ledger, device) or {""}
    approved = secrets.approvers(ledger, neighbour)
    if secrets.doubt(ledger, neighbour) or not ("" in approved or needed <= approved):
        return ""
    member = ledger.members[neighbour].member
    if labels.boots_offline_with(own_labels, member.name):
        return sealing.exchange_of(member.keys.sign)
    is_strict = labels.is_as_strict(ledger.labels_of(neighbour), own_labels)
    return member.keys.seal if is_strict else ""  # that key is in its encrypted folder


def _neighbours(ledger: Ledger, own_labels: Mapping[str, str]) -> list[Unlocker]:
    """Return the named neighbour and those that follow this device in a ring of device IDs."""
    named = own_labels.get(UNLOCK_NEIGHBOUR_LABEL)
    eligible = [
        Unlocker(kind="neighbour", name=enrolled.member.name, key=key, device=device)
        for device, enrolled in ledger.members.items()
        if (key := neighbour_key(ledger, ledger.me, device, own_labels))
    ]
    eligible.sort(key=lambda each: (each.name != named, each.device < ledger.me, each.device))
    return eligible[:NEIGHBOUR_SLOTS_MAX]


def _operators(trust: Trust, address: str) -> Iterator[Unlocker]:
    """Yield the fleet-wide operators, and the root keys, which outlive a lost operator key.

    Expiry is ignored, because a wrong clock must not remove a slot.
    """
    for operator in trust.operators:
        if authority.is_fleet_wide_scope(operator.scope):
            yield Unlocker(kind="operator", name=operator.name, key=operator.seal, address=address)
    for root in trust.root.keys:
        key = sealing.exchange_of(root)
        yield Unlocker(kind="operator", name=ROOT_KEY_NAME, key=key, address=address)


def _parse_address(address: str) -> IPv4Address | IPv6Address:
    """Parse an address, or the first one of a network; raise ValueError."""
    parsed = ip_address(address.partition("/")[0].partition("%")[0])
    return (parsed.ipv4_mapped or parsed) if isinstance(parsed, IPv6Address) else parsed
