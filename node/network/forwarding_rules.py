"""Decides whether a device routes between its physical networks.

Containers need IP forwarding, which the kernel turns on for all interfaces. `forwarding.nft`
therefore drops what would pass from one physical network to another, unless the device is a router.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Literal

from msgspec import Struct

from netmesh.addresses import NetworkState, is_usable_by_peers

Mode = Literal["auto", "allow", "block"]
Family = Literal["ipv4", "ipv6"]
FAMILIES: tuple[Family, ...] = ("ipv4", "ipv6")
TABLE_NAME = "tutti_forwarding"
FAMILY_BY_SYSCTL: Mapping[str, Family] = {
    "net.ipv4.ip_forward": "ipv4",
    "net.ipv4.conf.all.forwarding": "ipv4",
    "net.ipv6.conf.all.forwarding": "ipv6",
}
PHYSICAL_KINDS = frozenset(
    {"", "vlan", "bond", "team", "macvlan", "ipvlan", "macsec", "dsa", "ppp", "wwan", "rmnet"}
)
PHYSICAL_NAMES = ("eth", "en", "host0")
"""Both are as in `forwarding.nft`. Hardware has no kind."""
LOOPBACK_INDEX = 1


class Forwarding(Struct, frozen=True):
    """A device's saved choice."""

    mode: Mode = "auto"
    inherited: tuple[Family, ...] = ()
    """The IP versions that the device routed before this table existed on it."""


def configured_families(sysctl_files: Iterable[str]) -> set[Family]:
    """Return the IP versions whose forwarding these files turn on. The last assignment counts."""
    values: dict[Family, str] = {}
    for line in "\n".join(sysctl_files).splitlines():
        key, _, value = line.partition("=")
        if family := FAMILY_BY_SYSCTL.get(key.strip().removeprefix("-").replace("/", ".")):
            values[family] = value.strip()
    return {family for family, value in values.items() if value.startswith("1")}


def routed_families(choice: Forwarding, configured: Collection[Family]) -> set[Family]:
    """Return the IP versions that may pass between the physical networks."""
    if choice.mode == "auto":
        return {*choice.inherited, *configured}
    return set(FAMILIES) if choice.mode == "allow" else set()


def physical_interfaces(state: NetworkState, names: Mapping[int, str]) -> set[int]:
    """Return the indices of the interfaces to physical networks, and of the bridges they are in."""
    direct = [
        each
        for each in state.interfaces
        if each.kind in PHYSICAL_KINDS or names.get(each.index, "").startswith(PHYSICAL_NAMES)
    ]
    return {index for each in direct for index in (each.index, each.master)} - {0, LOOPBACK_INDEX}


def connected_networks(state: NetworkState, names: Mapping[int, str]) -> list[str]:
    """Return the names of the physical interfaces that have an address."""
    addressed = {each.interface for each in state.addresses if is_usable_by_peers(each.address)}
    return sorted(names[e] for e in physical_interfaces(state, names) & addressed & names.keys())


def render_elements(routed: Collection[Family], physical: Collection[int]) -> str:
    """Return the nft commands that fill the sets of `forwarding.nft`."""
    sets: dict[str, Collection[str]] = {
        "routed": sorted(routed),
        "physical": [str(each) for each in sorted(physical)],
        "same": [f"{each} . {each}" for each in sorted(physical)],
    }
    return "".join(
        f"add element inet {TABLE_NAME} {name} {{ {', '.join(elements)} }}\n"
        for name, elements in sets.items()
        if elements
    )
