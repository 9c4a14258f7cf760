"""Asks the hub to open its key slot, and finds out whether it may have one. All calls block."""

import socket
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from urllib.parse import urlsplit

from edge import tls
from edge.documents import Voucher
from edge.encryption import slots, unlockers
from edge.encryption.protocol import Requester, UnlockReply, UnlockRequest
from edge.encryption.slots import SlotFile
from edge.encryption.unlockers import HubRoute
from edge.errors import EdgeError
from edge.util.text_utils import format_host_for_url
from netmesh import addresses, netlink
from node.device import slot_store
from node.device.device import Device
from node.encryption import disk_key
from node.images.source_config import HubSourceConfig
from node.settings import Settings
from node.uplink.https import DEFAULT_PORT, HubApi


def store_first_slots(device: Device, hub: HubApi, token: Voucher) -> None:
    """Store the slots of the hub and the operators, before the hub learns of the device.

    A locked device has them from an earlier attempt, which a power cut has interrupted.
    """
    if device.is_locked:
        return
    requester = Requester(device.identity.device, device.identity.sign)
    reply = hub.request_unlock(requester.request(None, token=token.id))
    stored = unlockers.record_route(SlotFile(), inspect_route(device, hub, reply), token.labels)
    key = disk_key.read(Settings(state=device.store.folder))
    wanted = unlockers.choose_unlockers(device.ledger, token.labels, stored)
    slot_store.save(device.store.folder, slots.update_slots(stored, wanted, key, device.ledger.me))


def ask_hub(
    device: Device, sources: Sequence[HubSourceConfig], request: UnlockRequest
) -> tuple[HubApi, UnlockReply] | None:
    """Return the reply that opens the slot, or else the first one; None if no hub answers.

    The hub sees another address on each route, such as IPv4 and IPv6, so all routes are tried.
    """
    first = None
    for hub in _routes(device, sources):
        with suppress(EdgeError):
            reply = hub.request_unlock(request)
            if reply.sealed_key or not request.box:
                return hub, reply
            first = first or (hub, reply)
    return first


def inspect_route(device: Device, hub: HubApi, reply: UnlockReply) -> HubRoute:
    """Describe the route on which ``hub`` has sent a reply."""
    network = netlink.read_network_state()
    tunnels = addresses.vpn_addresses(network)
    trusted = device.ledger.trust.hubs if device.ledger.trust else ()
    hosts = {urlsplit(each.url).hostname or "" for each in trusted}
    hub_addresses = {each for host in hosts for each in _resolve(host)}
    next_hops = _resolve(hub.proxy.host if hub.proxy else urlsplit(hub.url).hostname or "")
    if hub.proxy:
        is_local_route = all(map(unlockers.is_private, next_hops))
    else:  # a neighbour that proxies the hub may itself use any route
        is_local_route = not hub_addresses.isdisjoint(next_hops)
    return HubRoute(
        address=reply.address,
        hub_addresses=(*hub_addresses, *reply.hub_addresses),
        local_networks=[
            each.address if each.address in tunnels else f"{each.address}/{each.prefix}"
            for each in (*network.addresses, *network.floating)
        ],
        is_portable=not is_local_route or not tunnels.isdisjoint(_source_addresses(next_hops)),
        is_shared=reply.is_shared,
    )


def _routes(device: Device, sources: Sequence[HubSourceConfig]) -> Iterator[HubApi]:
    """Yield a client for each address of the hub, and last for a neighbour that proxies it.

    A locked device verifies no certificate, because the hub may have a new CA by now. Only the
    real hub's reply opens the slot.
    """
    for source in sources:
        is_locked = device.is_locked
        context = tls.unverified_context() if is_locked else tls.client_context(source.ca.encode())
        check = None if is_locked else device.verify_peer_certificate
        for url, name in sorted(source.endpoints, key=lambda e: urlsplit(e[0]).hostname != e[1]):
            hub = HubApi(url, context, check, name, source.proxy)
            if hub.proxy:
                yield hub
                continue
            parts = urlsplit(url)
            for address in _resolve(parts.hostname or ""):
                direct = f"https://{format_host_for_url(address)}:{parts.port or DEFAULT_PORT}"
                yield HubApi(direct, context, check, name)


def _resolve(host: str) -> list[str]:
    try:
        records = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except OSError:
        return []
    return list(dict.fromkeys(str(address[0]) for *_, address in records))


def _source_addresses(targets: Iterable[str]) -> Iterator[str]:
    """Yield this device's address on the route to each target. Nothing is sent."""
    for target in targets:
        family = socket.AF_INET6 if ":" in target else socket.AF_INET
        with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect((target, DEFAULT_PORT))
            yield probe.getsockname()[0]
