"""The network fields of a container spec."""

from edge.model import Port, Volume
from node.containers import container_spec
from node.containers.network import network_spec, veth
from node.containers.network.network_spec import VethAttachment
from node.containers.network.veth import AddressAllocator
from tests.support.replicas import HOST, a_replica, a_workload
from tests.support.services import POSTED


def test_veth_does_not_change_the_spec_digest():
    """A container on Podman's network keeps running until its next revision."""
    replica = a_replica(workload=a_workload(ports=(Port(host=8080, container=80),)))
    endpoint = AddressAllocator().allocate(replica, "web", "web-1")
    attachment = VethAttachment(endpoint=endpoint, folder="/var/x")
    plain = container_spec.build_podman_spec(replica, HOST)
    spec = container_spec.build_podman_spec(replica, HOST, attachment=attachment)
    assert spec["labels"][container_spec.SPEC_DIGEST_LABEL] == plain["labels"]["tutti.spec"]
    assert plain["portmappings"][0]["host_port"] == 8080
    assert "portmappings" not in spec
    assert spec["netns"] == {"nsmode": "none"}
    assert spec["annotations"] == {"tutti.address": endpoint.address}
    targets = [each["Destination"] for each in spec["mounts"]]
    assert targets == ["/etc/hosts", "/etc/resolv.conf"]


def test_host_network_gets_a_managed_resolv_conf_unless_it_mounts_its_own():
    own = Volume(source="/srv/resolv.conf", target="/etc/resolv.conf")
    for volumes, expected in (((), ["hosts", "resolv.conf"]), ((own,), ["hosts"])):
        replica = a_replica(workload=a_workload(network="host", volumes=volumes))
        endpoint = AddressAllocator().allocate(replica, "web", "web-1")
        attachment = VethAttachment(endpoint=endpoint, folder="/var/x")
        mounts = network_spec.build_network_fields(replica, attachment)["mounts"]
        assert [each["Source"].removeprefix("/var/x/") for each in mounts] == expected


def test_function_port_is_not_published_by_its_container():
    """The daemon listens on that port, also during a run."""
    ports = (Port(host=8096, container=8095), Port(host=9000, container=9000))
    replica = a_replica(workload=a_workload(run=POSTED, ports=ports))
    endpoint = AddressAllocator().allocate(replica, "web", "web-1")
    assert endpoint.ports == ports[1:]
    assert len(network_spec.build_network_fields(replica, None)["portmappings"]) == 1
    labels = network_spec.build_network_fields(
        replica, VethAttachment(endpoint=endpoint, folder="/var/x")
    )["labels"]
    assert veth.decode_ports_label(labels[veth.PORTS_LABEL]) == ports[1:]
