"""Where the daemon may connect for a workload; nothing here opens a socket."""

import pytest

from edge.errors import TrustError
from edge.model import Health, Run
from edge.services import addresses, egress
from edge.services.egress import EgressPolicy
from tests.support import builders as a

DB = addresses.service_address("shop", "db")


@pytest.mark.parametrize(
    ("policy", "address", "is_allowed"),
    [
        (EgressPolicy(), "192.0.2.5", True),
        (EgressPolicy(), "127.0.0.1", False),
        (EgressPolicy(), "240.0.0.1", False),
        (EgressPolicy(), DB, False),
        (EgressPolicy(has_host_access=True), "127.0.0.1", True),
        (EgressPolicy(has_host_access=True), DB, False),
        (EgressPolicy(has_host_access=True), "240.0.5.2", False),
        (EgressPolicy(is_host_network=True), DB, True),
        (EgressPolicy(services=frozenset({(DB, 80)})), DB, True),
        (EgressPolicy(services=frozenset({(DB, 81)})), DB, False),
    ],
)
def test_scope_and_network_policy_decide(policy, address, is_allowed):
    """Host access opens the device, and no closed service."""
    if is_allowed:
        assert policy.permitted_endpoint(address, 80) == (address, 80)
    else:
        with pytest.raises(TrustError):
            policy.permitted_endpoint(address, 80)


def test_a_published_port_at_localhost_goes_straight_to_its_container():
    """Whatever else listens on that port of the device is never reached."""
    mapped = (a.port(8080, 80), a.port(53, 53, protocol="udp"))
    policy = EgressPolicy(published=egress.published_ports(mapped, "240.0.0.7"))
    assert policy.permitted_endpoint("::1", 8080) == ("240.0.0.7", 80)
    with pytest.raises(TrustError):
        policy.permitted_endpoint("127.0.0.1", 53)


@pytest.mark.parametrize(
    ("fields", "scoped", "unscoped"),
    [
        ({"health": Health(http="http://:80/")}, 0, 0),
        ({"health": Health(http="http://localhost:7070/")}, 1, 0),
        ({"health": Health(tcp="[::1]:7070")}, 1, 0),
        ({"health": Health(tcp="localhost:8080"), "ports": (a.port(8080),)}, 0, 0),
        ({"health": Health(tcp=f"{DB}:80")}, 1, 1),
        ({"health": Health(tcp=f"{DB}:80"), "calls": ("shop/db",)}, 0, 0),
        ({"run": Run(topic=f"mqtt://{DB}/#")}, 1, 1),
        ({"run": Run(topic="mqtt://127.0.0.1/#")}, 1, 0),
        ({"run": Run(topic="mqtt://192.0.2.5/#")}, 0, 0),
        ({"run": Run(topic="mqtt://broker.example/#")}, 0, 0),
    ],
)
def test_literal_addresses_are_checked_before_signing(fields, scoped, unscoped):
    """Names are left to the device, which resolves them."""
    deployment = a.deployment(workloads=(a.workload(**fields),))
    for has_host_access, count in ((False, scoped), (True, unscoped)):
        problems = list(egress.denied_destinations(deployment, has_host_access=has_host_access))
        assert len(problems) == count
