"""Tunnels and routes to other sites, from the gateways in a site plan."""

import msgspec
import pytest
from msgspec.structs import replace

from edge.documents.voices import Door
from edge.model import Serve
from node.network import gateways
from tests.support import builders as a
from tests.support.builders import Device

ME, NEIGHBOUR, FAR = (Device(name) for name in ("n1", "n2", "far"))
SERVES = (Serve(port=80),)
DEPLOYMENTS = [
    a.deployment("shop", workloads=(a.workload("db", serves=SERVES, reach="fleet"),)),
    a.deployment("till", workloads=(a.workload("log", serves=SERVES, reach="fleet"),)),
]


def routes_via(local_gateway, relay=""):
    """Return this device's routes when ``local_gateway`` is its site's gateway."""
    ledger = ledger_via(local_gateway, relay)
    return gateways.gateway_routes(ledger, ledger.deployments)


def ledger_via(local_gateway, relay=""):
    gateway = Door(
        site="b",
        by=local_gateway.id,
        device=FAR.id,
        number=258,
        port=8500,
        relay=relay,
        services=("shop/db", "shop/unknown"),
        welcome=("till/log",),
    )
    plan = replace(a.plan(ME, NEIGHBOUR), doors=(gateway,))
    members = (replace(each, number=1 if each.device == ME.id else 2) for each in plan.members)
    plan = replace(plan, members=tuple(members))
    known = (*a.enrolled(ME, NEIGHBOUR, FAR), *map(a.signed, DEPLOYMENTS))
    ledger = a.ledger_of(known, me=ME.id)
    ledger.others[type(plan)] = {plan.site: plan}
    return ledger


def test_only_the_gateway_probes_the_other_site_in_an_upgrade():
    assert [*gateways.tunnel_addresses(ledger_via(ME)).values()] == [("240.0.1.1", "240.1.2.1")]
    assert not gateways.tunnel_addresses(ledger_via(NEIGHBOUR))


def test_gateway_tunnels_to_the_remote_gateway_through_the_relay():
    routes = routes_via(ME)
    (peer,) = routes.peers
    assert (peer.device, peer.key) == (FAR.id, FAR.keys.wireguard)
    assert (peer.address, peer.port, peer.number) == ("127.0.0.1", 8500, 258)
    (moved,) = routes_via(ME, "relay.example.org").peers
    assert moved.address == "relay.example.org"
    (remote,) = routes.remote_services
    assert peer.services == (remote.address,)
    ((far, service),) = routes.allowed_inbound
    assert (far, service.name) == ("240.1.2.1", "till/log")


def test_other_devices_route_through_the_gateway():
    routes = routes_via(NEIGHBOUR)
    assert (routes.peers, routes.allowed_inbound) == ((), ())
    assert routes.routed_services == {NEIGHBOUR.id: (routes.remote_services[0].address,)}


@pytest.mark.parametrize("relay", ["a\nb", "fe80::1%1]:1\n[Peer]", "a b", "[::1]"])
def test_rejects_a_relay_that_is_not_a_plain_host(relay):
    """It is written into WireGuard's configuration, and the hub is not trusted."""
    gateway = Door(site="b", by=ME.id, device=FAR.id, number=2, port=8500, relay=relay)
    with pytest.raises(msgspec.ValidationError):
        msgspec.json.decode(msgspec.json.encode(gateway), type=Door)
