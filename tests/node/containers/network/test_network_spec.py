"""Which network a container gets."""

from edge.model import Port
from node.containers import container_spec
from node.containers.network import network_spec, veth
from node.containers.network.network_spec import VethAttachment
from node.containers.network.veth import AddressAllocator
from tests.support.replicas import HOST, a_replica, a_workload
from tests.support.services import POSTED


def test_a_cable_does_not_make_a_container_another_one():
    """What runs on Podman's network stays there until its next version."""
    replica = a_replica(workload=a_workload(ports=(Port(host=8080, container=80),)))
    plug = AddressAllocator().allocate(replica, "web", "web-1")
    joint = VethAttachment(endpoint=plug, folder="/var/x")
    plain = container_spec.render(replica, HOST)
    spec = container_spec.render(replica, HOST, attachment=joint)
    assert spec["labels"][container_spec.SPEC_LABEL] == plain["labels"]["tutti.spec"]
    assert plain["portmappings"][0]["host_port"] == 8080
    assert "portmappings" not in spec
    assert spec["netns"] == {"nsmode": "none"}
    assert spec["annotations"] == {"tutti.address": plug.address}
    targets = [each["Destination"] for each in spec["mounts"]]
    assert targets == ["/etc/hosts", "/etc/resolv.conf"]


def test_the_port_of_a_function_leads_into_none_of_its_containers():
    """Its device listens there, also while a run is under way."""
    ports = (Port(host=8096, container=8095), Port(host=9000, container=9000))
    replica = a_replica(workload=a_workload(run=POSTED, ports=ports))
    plug = AddressAllocator().allocate(replica, "web", "web-1")
    assert plug.ports == ports[1:]
    assert len(network_spec.render(replica, None)["portmappings"]) == 1
    labels = network_spec.render(replica, VethAttachment(endpoint=plug, folder="/var/x"))["labels"]
    assert veth.decode_ports(labels[veth.PORTS_LABEL]) == ports[1:]
