"""Service discovery across a site: tunnel peers and the replicas they run.

Each device gossips the addresses of its containers (`encode_endpoints`), signed like all gossip
messages. An announcement is accepted only from the device that the replica is assigned to, by the
hub or by a later failover. A stolen device therefore cannot attract the traffic of a service.
"""

import hashlib
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from edge.documents import Deployment, Plan, SiteNetwork, SiteSettings
from edge.model import Port, Serve
from edge.names import SLOT
from edge.placement.ports import http_trigger_service_port
from edge.services.policy import SERVICE_DOMAIN
from edge.trust import Ledger, authority
from netmesh.gossip import DEFERRED_KEY_PREFIX
from netmesh.view import MeshView
from node.containers.network import veth
from node.device.sickness import TUNNELS_KEY, read_verdict

ENDPOINT_GOSSIP_PREFIX = DEFERRED_KEY_PREFIX
"""Prefix of the gossip key under which a replica's container addresses are announced.

The prefix is needed because failover already uses the plain replica ID as a gossip key.
"""
PROCESS_GOSSIP_PREFIX = f"{DEFERRED_KEY_PREFIX}pids"
"""Prefix of the gossip keys that list the process ID of each container address."""
PROCESS_RECORD_BYTES = 4  # an address's last octet and a hash
PROCESS_RECORDS_PER_ENTRY = 32  # a gossip entry holds 128 bytes
LAST_RESORT_PERIOD = 15.0
"""Seconds for which a silent device gets new connections if no other has a replica.

That covers a crash of its daemon. Afterwards, callers are refused instead of timing out.
"""
OFFLINE_GRACE_PERIOD = 120.0
"""Seconds for which connections to a silent device are kept, unless its replica moves."""
GOSSIP_SYNC_PERIOD = 10.0
"""Seconds in which a new daemon receives all gossip, even if the first datagrams are lost."""
WorkloadKey = tuple[str, str]
"""Deployment name and workload name."""
LanDnsRecords = Mapping[str, tuple[tuple[str, ...], tuple[str, ...]]]
"""DNS name → addresses, and SRV labels of its ports such as ``_80._tcp``."""
MAX_REPLICA_ENDPOINTS = 8
"""The most container addresses gossiped per replica. More than two occur only in slow stops."""
DEVICE_IP_OCTET = b"\1"
"""The last octet of a device's own overlay address, which is never given to a container."""
PROBED_TUNNELS_MAX = 3


class TunnelPeer(Struct, frozen=True, kw_only=True):
    """A device at the other end of a tunnel."""

    device: str
    number: int
    key: str
    """The peer's WireGuard public key, in base64url."""
    address: str = ""
    """The peer's last known address, or "" if the peer has to initiate the tunnel."""
    port: int = 0
    """Port of the UDP relay between the two devices, or 0 without a relay."""
    services: tuple[str, ...] = ()
    """Addresses of the services that are routed through this peer."""


class RemoteReplica(Struct, frozen=True, kw_only=True):
    """A replica on another device that accepts connections or is draining them."""

    deployment: str
    workload: str
    slot: str = ""
    address: str = ""
    """The replica's container address, or "" if it accepts no new connections."""
    draining: tuple[str, ...] = ()
    """Addresses of containers that get no new connections to the service."""
    unready: str = ""
    """Where the replica's own name leads while none of its containers is healthy."""
    function_endpoint: str = ""
    """A serverless function's address and port in nftables syntax: ``240.0.5.1 . 4711``."""
    is_offline: bool = False
    """Whether the replica's device is silent, though the replica has not moved."""
    last_resort: str = ""
    """The address on an offline or sick device, for new connections without another backend."""

    @property
    def addresses(self) -> tuple[str, ...]:
        """Return all addresses to which existing connections may continue."""
        return (self.address, *self.draining) if self.address else self.draining


def encode_endpoints(address: str, draining: Iterable[str] = ()) -> bytes:
    """Encode the container addresses of a local replica for gossip.

    ``address`` accepts new connections ("" for none); ``draining`` are the containers
    that are not healthy yet, or only finish old connections.
    """
    return bytes([veth.last_ipv4_octet(address), *sorted(map(veth.last_ipv4_octet, draining))])


def encode_serverless_port(port: int) -> bytes:
    """Encode a serverless function's listening port as the prefix of a gossip entry."""
    return DEVICE_IP_OCTET + port.to_bytes(2)


def strip_serverless_port(body: bytes) -> bytes:
    """Return a gossip entry's container addresses, without the function port prefix."""
    return body[len(encode_serverless_port(0)) :] if body.startswith(DEVICE_IP_OCTET) else body


def encode_process_ids(process_keys: Mapping[str, str]) -> dict[str, bytes]:
    """Return the gossip entries that identify the process at each local container address."""
    entries: dict[str, bytes] = {}
    for address, process_key in sorted(process_keys.items()):
        octet = veth.last_ipv4_octet(address)
        digest = hashlib.sha256(process_key.encode()).digest()[: PROCESS_RECORD_BYTES - 1]
        key = f"{PROCESS_GOSSIP_PREFIX}{octet // PROCESS_RECORDS_PER_ENTRY}"
        entries[key] = entries.get(key, b"") + bytes([octet]) + digest
    return entries


def remote_process_ids(numbers: Mapping[str, int], view: MeshView) -> dict[str, bytes]:
    """Return the process ID of each remote container address. Releases before 0.3 send none."""
    return {
        f"{subnet_prefix(numbers[device])}{body[start]}": body[start : start + PROCESS_RECORD_BYTES]
        for device, entries in view.gossip.items()
        if device in numbers
        for key, body in entries.items()
        if key.startswith(PROCESS_GOSSIP_PREFIX)
        for start in range(0, len(body), PROCESS_RECORD_BYTES)
    }


def device_subnet_numbers(plan: Plan | None) -> dict[str, int]:
    """Return each device's overlay subnet number; a number assigned twice is ignored."""
    members = plan.members if plan else ()
    counts = Counter(each.number for each in members)
    return {e.device: e.number for e in members if e.number and counts[e.number] == 1}


def subnet_prefix(number: int) -> str:
    """Return the prefix of a device's overlay addresses, such as ``240.0.5.``."""
    return f"240.{number >> 8}.{number & 255}."


def device_address(number: int) -> str:
    """Return a device's own overlay address, such as ``240.0.5.1``."""
    return f"{subnet_prefix(number)}1"


def tunnel_peers(
    ledger: Ledger,
    numbers: Mapping[str, int],
    view: MeshView,
    routed_services: Mapping[str, tuple[str, ...]],
) -> tuple[TunnelPeer, ...]:
    """Return the devices of this site that may have a tunnel to this one.

    ``routed_services`` maps each gateway device to its services at other sites.
    """
    peers = []
    for device, number in sorted(numbers.items()):
        member = ledger.members.get(device)
        if member is None or device == ledger.me or ledger.is_revoked(device):
            continue
        peer = view.peers.get(device)
        peers.append(
            TunnelPeer(
                device=device,
                number=number,
                key=member.member.keys.wireguard,
                address=peer.address[0] if peer and peer.address else "",
                services=routed_services.get(device, ()),
            )
        )
    return tuple(peers)


def tunnel_probe_targets(numbers: Mapping[str, int], view: MeshView) -> tuple[str, ...]:
    """Return the overlay addresses of a few online neighbours, to test the tunnels with.

    ``numbers`` has each device's subnet number in the overlay network. The result is empty unless a
    neighbour is known to have set up its tunnels, because a missing reply would prove nothing. That
    is known if the neighbour gossips a replica, or gossips that its tunnels work.
    """
    direct = (
        e for e in view.peers.values() if e.state == "alive" and e.address and not e.is_indirect
    )
    online = sorted(each.device for each in direct if each.device in numbers)
    serving = [
        device
        for device in online
        if view.gossip_body(device, TUNNELS_KEY)
        or any(key.startswith(PROCESS_GOSSIP_PREFIX) for key in view.gossip.get(device, {}))
    ]
    if not serving:
        return ()
    devices = list(dict.fromkeys([*serving, *online]))[:PROBED_TUNNELS_MAX]
    return tuple(device_address(numbers[each]) for each in devices)


def remote_replicas(
    numbers: Mapping[str, int], view: MeshView, owner: Callable[[str], str]
) -> tuple[RemoteReplica, ...]:
    """Return the replicas that other devices have announced by gossip, for routing traffic.

    ``numbers`` has each device's subnet number in the overlay network, and ``owner`` returns the ID
    of the device that should get a replica's traffic.

    If a replica has moved to another device, the old copy finishes its connections but gets no new
    ones. The replicas of a silent device are kept for a while, unless they have moved. Those of a
    sick device get new connections only if their service has no other replica.
    """
    replicas = []
    for device, entries in sorted(view.gossip.items()):
        peer = view.peers.get(device)
        if device not in numbers or peer is None:
            continue
        has_resigned = read_verdict(view, device).gives_up(is_working=True)
        for key, body in sorted(entries.items()):
            slot = key.removeprefix(ENDPOINT_GOSSIP_PREFIX)
            if slot == key or not SLOT.fullmatch(slot):
                continue
            owns = owner(slot) == device
            replica = _decode_replica(numbers[device], slot, body, owns or has_resigned)
            if replica and peer.is_reachable:
                replicas.append(_mark_last_resort(replica, owns) if has_resigned else replica)
            elif replica and owns and view.at - peer.since < OFFLINE_GRACE_PERIOD:
                is_recent = peer.state != "leaving" and view.at - peer.since < LAST_RESORT_PERIOD
                replicas.append(_mark_offline(replica, is_last_resort=is_recent))
    return tuple(replicas)


def _mark_last_resort(replica: RemoteReplica, owns: bool) -> RemoteReplica:
    """Mark a replica on a sick device to get new connections only if no other replica serves.

    ``owns`` is whether the sick device is still the replica's owner.
    """
    return replace(
        replica,
        address="",
        draining=replica.addresses,
        unready=(replica.address or replica.unready) if owns else "",
        function_endpoint=replica.function_endpoint if owns else "",
        last_resort=replica.address,
    )


def _mark_offline(replica: RemoteReplica, *, is_last_resort: bool) -> RemoteReplica:
    return replace(
        replica,
        address="",
        draining=replica.addresses,
        unready="",
        function_endpoint="",
        is_offline=True,
        last_resort=replica.address if is_last_resort else "",
    )


def has_heard_from_all(view: MeshView, uptime: float) -> bool:
    """Return whether a daemon that started ``uptime`` seconds ago knows all remote replicas."""
    return uptime >= OFFLINE_GRACE_PERIOD or (
        uptime >= GOSSIP_SYNC_PERIOD
        and all(
            each.state != "unknown" and view.at - each.since >= GOSSIP_SYNC_PERIOD
            for each in view.peers.values()
        )
    )


def _is_online(view: MeshView, device: str) -> bool:
    peer = view.peers.get(device)
    return peer is not None and peer.is_reachable


def _decode_replica(number: int, slot: str, body: bytes, owns: bool) -> RemoteReplica | None:
    parts = SLOT.fullmatch(slot)
    port = int.from_bytes(body[1:3]) if body.startswith(DEVICE_IP_OCTET) else 0
    body = strip_serverless_port(body)
    octets = [each for each in body if each]
    is_valid = (octets or port) and len(body) <= MAX_REPLICA_ENDPOINTS and all(body[1:])
    if parts is None or not is_valid:
        return None
    if not all(veth.FIRST_HOST_OCTET <= each <= veth.LAST_HOST_OCTET for each in octets):
        return None
    addresses = [f"{subnet_prefix(number)}{octet}" if octet else "" for octet in body or b"\0"]
    first, *others = addresses if owns else ("", *filter(None, addresses))
    device = device_address(number)
    return RemoteReplica(
        deployment=parts["deployment"],
        workload=parts["workload"],
        slot=slot,
        address=first,
        draining=(*others, device) if port else tuple(others),
        unready=min(others, default="") if owns and not first else "",
        function_endpoint=f"{device} . {port}" if port and owns else "",
    )


def site_wide_ports(
    ledger: Ledger, device: str, deployments: Mapping[str, Deployment]
) -> dict[WorkloadKey, tuple[Port, ...]]:
    """Return the site-wide ingress ports that a device serves, by workload.

    If the operator who signed a deployment is restricted to devices with certain labels, only those
    devices serve its ports. Unrestricted deployments are listed first, so they win if two
    deployments ask for the same port.
    """
    approval = ledger.word_on(device)
    labels = approval.labels if approval else {}
    ordered = sorted(deployments.values(), key=lambda e: (bool(e.scope), e.name))
    return {
        (deployment.name, workload.name): workload.ports
        for deployment in ordered
        for workload in sorted(deployment.workloads, key=lambda each: each.name)
        if workload.publish == "site"
        and authority.signers_still_authorised(
            ledger,
            deployment.scope,
            ledger.signed.get(deployment.stream, ()),
            lambda scope: scope.labels.items() <= labels.items(),
        )
    }


def floating_address(ledger: Ledger) -> str:
    """Return the floating address of this device's site, or ""."""
    network = ledger.newest(SiteNetwork).get(ledger.site_of(ledger.me))
    return network.address if network else ""


def lan_dns_records(
    ledger: Ledger,
    deployments: Mapping[str, Deployment],
    view: MeshView,
    own_addresses: Callable[[], Sequence[str]] = tuple,
    floating: str = "",
) -> LanDnsRecords | None:
    """Return the DNS records for the LAN, or None if no operator has enabled them.

    They cover the site-wide ports, so each name resolves to every online device that serves the
    port. If all of them do, it resolves to the ``floating`` address, which any of them may hold.
    """
    site = ledger.site_of(ledger.me)
    settings = ledger.newest(SiteSettings).get(site)
    if settings is None or not settings.dns:
        return None
    records: dict[str, tuple[tuple[str, ...], tuple[str, ...]]] = {}
    online_count = 0
    for member in ledger.plan_members:
        is_online = member.device == ledger.me or _is_online(view, member.device)
        if not (member.address and is_online):
            continue
        online_count += 1
        peer = view.peers.get(member.device)
        actual = own_addresses() if member.device == ledger.me else ()
        if peer and peer.address and not peer.has_hub:  # so the plan cannot follow its address
            actual = (peer.address[0],)
        address = _current_address(member.address, actual)
        served = site_wide_ports(ledger, member.device, deployments)
        for (deployment, workload), ports in served.items():
            name = f"{workload}.{deployment}.{SERVICE_DOMAIN}"
            addresses = records[name][0] if name in records else ()
            services = tuple(f"_{port.host}._{port.protocol}" for port in ports)
            records[name] = ((*addresses, address), services)
    for name, (addresses, services) in records.items():
        if floating and len(addresses) == online_count:
            records[name] = ((floating,), services)
    return dict(sorted(records.items()))


def _current_address(planned: str, actual: Sequence[str]) -> str:
    """Return the address at which to reach a neighbour; ``actual`` are its current addresses.

    That is ``planned``, from the failover plan. If the neighbour no longer has it, a current
    address of the same IP version is preferred.
    """
    same_family = (each for each in actual if (":" in each) == (":" in planned))
    return planned if planned in actual else next(same_family, planned)


def inbound_ports(
    served: Mapping[WorkloadKey, Collection[Serve]],
    shared: Mapping[WorkloadKey, Collection[Port]],
    local: Collection[WorkloadKey],
) -> dict[WorkloadKey, tuple[Serve, ...]]:
    """Return the ports on which other devices may reach local containers."""
    published = {
        key: {Serve(port=e.container, protocol=e.protocol) for e in ports}
        for key, ports in shared.items()
        if key in local
    }
    return {
        key: tuple(sorted({*served.get(key, ()), *published.get(key, ())}, key=str))
        for key in served.keys() | published.keys()
    }


def serverless_function_ports(deployments: Mapping[str, Deployment]) -> dict[WorkloadKey, int]:
    """Return the HTTP port of each serverless function that has a service name."""
    return {
        (name, each.name): http_trigger_service_port(each)
        for name, deployment in deployments.items()
        for each in deployment.workloads
        if http_trigger_service_port(each)
    }


def without_serverless_ports(
    served: Mapping[WorkloadKey, Collection[Serve]], http: Mapping[WorkloadKey, int]
) -> dict[WorkloadKey, tuple[Serve, ...]]:
    """Return the served ports without those of serverless functions.

    The daemon listens on those ports itself, instead of a container.
    """
    remaining = {
        key: tuple(e for e in ports if (e.port, e.protocol) != (http.get(key), "tcp"))
        for key, ports in served.items()
    }
    return {key: ports for key, ports in remaining.items() if ports}
