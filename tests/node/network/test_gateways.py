"""What a plan's doors mean for a device: tunnels, and services behind them."""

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


def ways(by, relay=""):
    """What this device makes of a plan in which one of its site has the way."""
    door = Door(
        site="b",
        by=by.id,
        device=FAR.id,
        number=258,
        port=8500,
        relay=relay,
        services=("shop/db", "shop/unknown"),
        welcome=("till/log",),
    )
    plan = replace(a.plan(ME, NEIGHBOUR), doors=(door,))
    known = (*a.enrolled(ME, NEIGHBOUR, FAR), *map(a.signed, DEPLOYMENTS))
    ledger = a.ledger_of(known, me=ME.id)
    ledger.others[type(plan)] = {plan.site: plan}
    return gateways.routes(ledger)


def test_who_has_the_way_meets_the_other_one_at_the_relay():
    """By its own key, and lets in what the hub's plan and the manifests say."""
    found = ways(ME)
    (end,) = found.peers
    assert (end.device, end.key) == (FAR.id, FAR.keys.wireguard)
    assert (end.address, end.port, end.number) == ("127.0.0.1", 8500, 258)
    (moved,) = ways(ME, "relay.example.org").peers
    assert moved.address == "relay.example.org"
    (there,) = found.remote_services
    assert end.services == (there.address,)
    ((far, service),) = found.allowed_inbound
    assert (far, service.name) == ("240.1.2.1", "till/log")


def test_the_others_go_through_it():
    """They have no tunnel to another site."""
    found = ways(NEIGHBOUR)
    assert (found.peers, found.allowed_inbound) == ((), ())
    assert found.routed_services == {NEIGHBOUR.id: (found.remote_services[0].address,)}


@pytest.mark.parametrize("relay", ["a\nb", "fe80::1%1]:1\n[Peer]", "a b", "[::1]"])
def test_a_relay_is_a_host_and_no_word_more(relay):
    """It stands in the settings of WireGuard, and the hub may be somebody else's."""
    door = Door(site="b", by=ME.id, device=FAR.id, number=2, port=8500, relay=relay)
    with pytest.raises(msgspec.ValidationError):
        msgspec.json.decode(msgspec.json.encode(door), type=Door)
