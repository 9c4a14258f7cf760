"""The container ports behind service ports and site-wide ports.

They can differ between the revisions of a rollout, so they are taken from each container instead
of from the newest revision. A device gossips those of its own containers.
"""

import struct
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from netmesh.gossip import DEFERRED_KEY_PREFIX
from netmesh.view import MeshView
from node.containers.network import veth
from node.containers.network.veth import ContainerEndpoint
from node.network import peers

GOSSIP_PREFIX = f"{DEFERRED_KEY_PREFIX}ports"
"""Prefix of the gossip keys; the last octet of the container's address follows."""
_RECORD = struct.Struct("!??HH")  # an `OuterPort` and its target
RECORDS_MAX = 128 // _RECORD.size
"""The capacity of a gossip entry. Further site-wide ports follow the newest revision."""


class OuterPort(NamedTuple):
    """A port that callers connect to."""

    is_site_wide: bool
    is_udp: bool
    number: int


TargetPorts = Mapping[OuterPort, int]


def container_targets(endpoint: ContainerEndpoint, *, is_site_wide: bool) -> TargetPorts:
    """Return a container's mapped service ports, followed by its site-wide ports."""
    groups = {False: endpoint.service_ports, True: endpoint.ports if is_site_wide else ()}
    return {
        OuterPort(is_published, port.protocol == "udp", port.host): port.container
        for is_published, ports in groups.items()
        for port in ports
    }


def encode_targets(
    by_address: Mapping[str, TargetPorts], running: Iterable[str]
) -> dict[str, bytes]:
    """Return the gossip entries of the containers at the ``running`` addresses."""
    entries = {}
    for address in running:
        if targets := by_address.get(address):
            records = [_RECORD.pack(*outer, target) for outer, target in targets.items()]
            key = f"{GOSSIP_PREFIX}{veth.last_ipv4_octet(address)}"
            entries[key] = b"".join(records[:RECORDS_MAX])
    return entries


def remote_targets(numbers: Mapping[str, int], view: MeshView) -> dict[str, TargetPorts]:
    """Return the target ports of remote containers, by address. Releases before 0.4 send none."""
    return {
        peers.subnet_prefix(numbers[device]) + key.removeprefix(GOSSIP_PREFIX): _decode(body)
        for device, entries in view.gossip.items()
        if device in numbers
        for key, body in entries.items()
        if key.startswith(GOSSIP_PREFIX) and not len(body) % _RECORD.size
    }


def _decode(body: bytes) -> TargetPorts:
    return {OuterPort(*outer): target for *outer, target in _RECORD.iter_unpack(body) if target}
