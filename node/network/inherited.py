"""Keeps the previous daemon's backends in use while a restarted daemon catches up.

A new daemon has no health check results and has received no gossip. The nftables table that the
previous daemon left in the kernel shows which backends were in use.
"""

import re
from collections.abc import Collection, Iterable

from msgspec import Struct, field

from edge.model import ReplicaStatus
from node.containers.network import veth
from node.containers.network.veth import ContainerEndpoint
from node.containers.replica import Container
from node.network.nft_table import AllowedServices, NftTable

_MAP = re.compile(r"map (replicas|replicas_any|shared_to|ports|ports_at) \{([^}]*)\}")
_ELEMENT = re.compile(r"((?:[\w.]+ \. )+\w+) : ([\d.]+(?: \. \d+)?)")
_PROTOCOL_NAMES = {"6": "tcp", "17": "udp"}


class InheritedBackends(Struct):
    """The backends in the previous daemon's table that this daemon has not yet confirmed."""

    table: NftTable = field(default_factory=dict)
    _unchecked: frozenset[str] | None = None
    """Process keys of the local backends whose first health check is pending."""

    def keep_local_backends(
        self,
        selected: frozenset[str],
        running: Collection[tuple[Container, ContainerEndpoint]],
        statuses: Iterable[ReplicaStatus],
        allowed: AllowedServices,
    ) -> frozenset[str]:
        """Return the names of the local backends, with those that await their first check.

        A container that fails its checks is either restarted, which changes its process key, or
        is reported as running but not healthy.
        """
        if self._unchecked is None:
            self._unchecked = frozenset(
                each.process_key for each, endpoint in running if self._was_used(endpoint, allowed)
            )
        checked = {each.slot for each in statuses if each.healthy or each.state == "running"}
        kept = [e for e, _ in running if e.process_key in self._unchecked and e.slot not in checked]
        self._unchecked = frozenset(each.process_key for each in kept)
        slots = {each.slot for each in kept}
        replaced = {each.name for each, _ in running if each.slot in slots}
        return selected - replaced | {each.name for each in kept}

    def keep_remote_backends(
        self, desired: NftTable, announced: Collection[str], unready: Collection[str] = ()
    ) -> NftTable:
        """Fill in the inherited remote backends of the services and ports that have none.

        An address that has been ``announced`` since the start is no longer taken from there.
        The local ``unready`` addresses are a last resort, and do not count as backends.
        """
        merged = {name: dict(elements) for name, elements in desired.items()}
        remaining: dict[str, dict[str, str]] = {}
        for name in ("replicas", "replicas_any", "shared_to"):
            for key, target in self.table.get(name, {}).items():
                address = target.partition(" ")[0]
                current = desired[name].get(key, "").partition(" ")[0]
                has_backend = bool(current) and current not in unready
                if address.startswith(veth.SUBNET) or address in announced or has_backend:
                    continue
                remaining.setdefault(name, {})[key] = merged[name][key] = target
                if name == "shared_to":
                    merged["shared"][key.rpartition(" . ")[0]] = ""
        self.table = remaining
        return merged

    def _was_used(self, endpoint: ContainerEndpoint, allowed: AllowedServices) -> bool:
        # A replica's own name also leads to an unhealthy container. So does a published port,
        # if there is no other.
        callable_services = (each.service for names in allowed.values() for each in names)
        own_names = {each.address for each in callable_services if each.replica}
        key = endpoint.workload_key
        services = {(e.service.deployment, e.service.workload) for e in allowed.get(key, ())}
        maps = ("replicas", "replicas_any") if key in services else ("ports", "ports_at")
        entries = (entry for name in maps for entry in self.table.get(name, {}).items())
        targets = (value for match, value in entries if match.partition(" ")[0] not in own_names)
        return any(each.partition(" ")[0] == endpoint.address for each in targets)


def parse_backend_maps(listing: str) -> NftTable:
    """Parse the maps of IPv4 backends in the output of ``nft list table``."""
    return {
        name: {_normalise_key(name, key): target for key, target in _ELEMENT.findall(elements)}
        for name, body in _MAP.findall(listing)
        for elements in [body.partition("elements")[2]]
    }


def _normalise_key(map_name: str, key: str) -> str:
    """Spell a key as `nft_table` does: nft prints marks in hex, and may print protocol numbers."""
    parts = [str(int(e, 16)) if e.startswith("0x") else e for e in key.split(" . ")]
    protocol = 1 if map_name in {"replicas", "ports_at"} else 0
    parts[protocol] = _PROTOCOL_NAMES.get(parts[protocol], parts[protocol])
    return " . ".join(parts)
