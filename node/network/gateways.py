"""Site gateways: tunnels and routes to the services of other sites.

The hub chooses the gateway devices and lists them in the site's failover plan. Tunnel keys come
from the devices' own signed documents, and permissions from the manifests. So a compromised hub
cannot route traffic to a machine outside the fleet.
"""

from collections.abc import Mapping
from urllib.parse import urlsplit

from msgspec import Struct, field

from edge.documents import Deployment
from edge.services import policy
from edge.services.policy import Service
from edge.trust import Ledger
from node.network import peers
from node.network.peers import TunnelPeer


class GatewayRoutes(Struct, frozen=True, kw_only=True):
    """This device's tunnels and routes to other sites."""

    peers: tuple[TunnelPeer, ...] = ()
    """Devices at other sites that this device has a tunnel to."""
    routed_services: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Gateway device at this site → addresses of the services routed through it."""
    remote_services: tuple[Service, ...] = ()
    """Services that run at other sites."""
    allowed_inbound: tuple[tuple[str, Service], ...] = ()
    """Pairs of a remote gateway's address and a local service that it may call."""


def gateway_routes(ledger: Ledger, deployments: Mapping[str, Deployment]) -> GatewayRoutes:
    """Return tunnels and routes to other sites, via the gateways that the hub chose."""
    if ledger.plan is None or not ledger.plan.doors:
        return GatewayRoutes()
    known = {each.name: each for each in policy.list_services(deployments)}
    routed: set[str] = set()
    tunnels = []
    via = dict[str, tuple[str, ...]]()
    remote = []
    inbound = []
    for gateway in ledger.plan.doors:
        # One route per service: WireGuard assigns an address to only one peer.
        new = [known[e] for e in gateway.services if e in known and e not in routed]
        routed.update(each.name for each in new)
        remote += new
        addresses = tuple(each.address for each in new)
        member = ledger.members.get(gateway.device)
        if gateway.by != ledger.me:
            via[gateway.by] = (*via.get(gateway.by, ()), *addresses)
        elif member is not None and not ledger.is_revoked(gateway.device):
            tunnels.append(
                TunnelPeer(
                    device=gateway.device,
                    number=gateway.number,
                    key=member.member.keys.wireguard,
                    address=gateway.relay or _relay_host(ledger),
                    port=gateway.port,
                    services=addresses,
                )
            )
            peer = peers.device_address(gateway.number)
            inbound += [(peer, known[name]) for name in gateway.welcome if name in known]
    return GatewayRoutes(
        peers=tuple(tunnels),
        routed_services=via,
        remote_services=tuple(remote),
        allowed_inbound=tuple(inbound),
    )


def tunnel_addresses(ledger: Ledger) -> dict[str, tuple[str, ...]]:
    """Return the addresses with which an upgrade tests this device's tunnels to other sites.

    The result is empty unless this device is a site gateway. Otherwise it maps a description to
    this device's address, followed by those of all remote gateways. The test passes if any of them
    answers, so an outage of one site does not fail the upgrade.
    """
    number = peers.device_subnet_numbers(ledger.plan).get(ledger.me)
    gateways = ledger.plan.doors if ledger.plan else ()
    remote = [each.number for each in gateways if each.by == ledger.me]
    if not (number and remote):
        return {}
    return {"the gateway of another site": tuple(map(peers.device_address, (number, *remote)))}


def _relay_host(ledger: Ledger) -> str:
    """Return the host of the UDP relay, which runs on the hub's machine."""
    hubs = ledger.trust.hubs if ledger.trust else ()
    return next((urlsplit(each.url).hostname or "" for each in hubs), "")
