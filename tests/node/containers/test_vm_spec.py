"""A virtual machine on its device: two images, and a container for QEMU."""

import pytest
from msgspec.structs import replace

from edge.model import MIB, Health, Resources, Serve
from edge.rollout import replacement
from node.containers import container_spec
from node.device.passthrough import DeviceNode, ResolvedDevice
from node.images import retention
from tests.support.planning import Device
from tests.support.replicas import HOST, PodmanModel, a_replica, a_workload, image, image_id

TILL = a_workload(disk=image(7), resources=Resources(memory=128 * MIB))
REPLICA = a_replica(workload=TILL)
BOTH = {image_id(1), image_id(7)}


def test_qemu_has_room_beside_the_guest_and_no_powers():
    """A guest as large as its limit would be killed."""
    spec = container_spec.render(REPLICA, HOST)
    assert spec["env"]["GUEST_MEMORY"] == "128"
    assert spec["resource_limits"]["memory"]["limit"] == 224 * MIB
    assert (spec["cap_add"], spec["devices"]) == ([], [])


def test_kvm_is_passed_on_where_it_is():
    """With the group that may use it."""
    kvm = ResolvedDevice(path="/dev/kvm", nodes=(DeviceNode(major=10, minor=232, group=36),))
    spec = container_spec.render(REPLICA, HOST, devices={"/dev/kvm": kvm})
    assert spec["devices"] == [{"path": "/dev/kvm:/dev/kvm:rwm"}]
    assert "36" in spec["groups"]


def test_files_of_the_guest_hide_none_of_qemu():
    """Their paths mean another file system."""
    asked = replace(TILL, files={"/bin/busybox": ""}, secrets={"a": "/tutti/a"})
    mounts = container_spec.render(a_replica(workload=asked), HOST)["mounts"]
    places = {each["Destination"] for each in mounts}
    assert places == {"/guest/files/bin/busybox", "/guest/secrets/tutti", "/machine"}


@pytest.mark.parametrize(
    "changes",
    [
        {"disk": image(8)},
        {"serves": (Serve(port=53, protocol="udp"),)},
        {"health": Health(http="http://:81/")},
    ],
)
def test_another_disk_or_port_is_another_machine(changes):
    """QEMU learns of them when it starts; plan and device agree on that."""
    other = a_replica(workload=replace(TILL, **changes))
    assert container_spec.spec_digest(other, HOST) != container_spec.spec_digest(REPLICA, HOST)
    assert not replacement.keeps_container(TILL, other.workload)


def test_a_new_secret_boots_the_guest_anew():
    """It would not see it otherwise."""
    other = replace(REPLICA, secrets="newer")
    assert container_spec.spec_digest(other, HOST) != container_spec.spec_digest(REPLICA, HOST)


@pytest.mark.parametrize("is_ours", [True, False])
def test_both_images_are_fetched_also_for_a_neighbours_machine(is_ours):
    """A takeover waits for no registry."""
    model = PodmanModel()
    wanted, standbys = ([REPLICA], ()) if is_ours else ([], (REPLICA,))
    Device(model).settle(wanted, standbys=standbys)
    assert model.sighting.images == BOTH
    assert bool(model.running(REPLICA.slot)) == is_ours


def test_both_images_are_kept():
    """Podman knows of QEMU's alone that a container uses it."""
    held = retention.RetentionInput(replicas=[REPLICA], deployments={}, revisions={}, proved={})
    assert retention.retained_images(held, "amd64").needed == BOTH
