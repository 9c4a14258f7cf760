"""The container spec and the two images of a virtual machine."""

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


def test_qemu_gets_memory_overhead_and_no_capabilities():
    """A guest as large as the memory limit would be killed."""
    spec = container_spec.build_podman_spec(REPLICA, HOST)
    assert spec["env"]["GUEST_MEMORY"] == "128"
    assert spec["resource_limits"]["memory"]["limit"] == 224 * MIB
    assert (spec["cap_add"], spec["devices"]) == ([], [])


def test_kvm_is_passed_through_with_its_group():
    kvm = ResolvedDevice(path="/dev/kvm", nodes=(DeviceNode(major=10, minor=232, group=36),))
    spec = container_spec.build_podman_spec(REPLICA, HOST, devices={"/dev/kvm": kvm})
    assert spec["devices"] == [{"path": "/dev/kvm:/dev/kvm:rwm"}]
    assert "36" in spec["groups"]


def test_guest_files_are_mounted_below_guest():
    asked = replace(TILL, files={"/bin/busybox": ""}, secrets={"a": "/tutti/a"})
    mounts = container_spec.build_podman_spec(a_replica(workload=asked), HOST)["mounts"]
    targets = {each["Destination"] for each in mounts}
    assert targets == {"/guest/files/bin/busybox", "/guest/secrets/tutti", "/machine"}


@pytest.mark.parametrize(
    "changes",
    [
        {"disk": image(8)},
        {"serves": (Serve(port=53, protocol="udp"),)},
        {"health": Health(http="http://:81/")},
    ],
)
def test_disk_and_port_changes_recreate_the_vm(changes):
    """QEMU reads them only at startup; the plan and the device must agree on that."""
    other = a_replica(workload=replace(TILL, **changes))
    assert container_spec.spec_digest(other, HOST) != container_spec.spec_digest(REPLICA, HOST)
    assert not replacement.can_keep_container(TILL, other.workload)


def test_changed_secret_reboots_the_guest():
    other = replace(REPLICA, secrets="newer")
    assert container_spec.spec_digest(other, HOST) != container_spec.spec_digest(REPLICA, HOST)


@pytest.mark.parametrize("is_ours", [True, False])
def test_both_images_are_pulled_also_for_a_standby(is_ours):
    model = PodmanModel()
    wanted, standbys = ([REPLICA], ()) if is_ours else ([], (REPLICA,))
    Device(model).settle(wanted, standbys=standbys)
    assert model.sighting.images == BOTH
    assert bool(model.running(REPLICA.slot)) == is_ours


def test_both_images_are_retained():
    """Podman only knows that the QEMU image is in use."""
    usage = retention.RetentionInput(replicas=[REPLICA], deployments={}, revisions={}, proved={})
    assert retention.retained_images(usage, "amd64").needed == BOTH
