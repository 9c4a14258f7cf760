"""Which network namespace a replica with ``network_from`` joins."""

import pytest

from node.containers import container_spec
from node.reconcile import shared_networks
from tests.support.decisions import with_holds
from tests.support.replicas import HOST, a_container, a_replica, a_workload, exited

APP = a_replica(workload=a_workload(network="none", network_from="vpn"))
VPN = a_replica("web/vpn.1", workload=a_workload(name="vpn"))
ON_HOST = a_replica("web/vpn.1", workload=a_workload(name="vpn", network="host"))
FOREIGN = a_replica("other/vpn.1", workload=a_workload(name="vpn"))


def assigned(owner, container):
    return with_holds(shared_networks.assign_network_owners([APP, owner], [container], HOST)[0])


def test_joins_the_owner_and_is_recreated_when_the_owner_restarts():
    first, second = (assigned(VPN, a_container(VPN, pid=pid)) for pid in (7, 8))
    assert not first.waits_for
    assert container_spec.build_podman_spec(first, HOST)["netns"]["value"] == "/proc/7/ns/net"
    assert container_spec.spec_digest(first, HOST) != container_spec.spec_digest(second, HOST)


@pytest.mark.parametrize(
    ("owner", "container"),
    [
        (VPN, exited(a_container(VPN))),
        (VPN, a_container(ON_HOST)),
        (ON_HOST, a_container(ON_HOST)),
        (FOREIGN, a_container(FOREIGN)),
    ],
    ids=["stopped", "outdated", "host network", "other deployment"],
)
def test_waits_instead_of_joining_any_other_network(owner, container):
    replica = assigned(owner, container)
    assert replica.waits_for
    assert replica.network_owner is None
