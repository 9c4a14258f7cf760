"""The Podman spec fields for device passthrough."""

from node.device import passthrough
from node.device.passthrough import DeviceNode, ResolvedDevice

ADAPTER = ResolvedDevice(path="/dev/ttyUSB0", nodes=(DeviceNode(major=188, minor=0, group=20),))
SOUND = ResolvedDevice(
    path="/dev/snd",
    is_folder=True,
    nodes=(DeviceNode(major=116, minor=1, group=29), DeviceNode(major=116, minor=2, group=0)),
)
BY_ID = "/dev/serial/by-id/usb-stick"


def test_device_keeps_its_manifest_name_in_the_container():
    fields = passthrough.build_podman_device_fields([BY_ID], {BY_ID: ADAPTER})
    assert fields["devices"] == [{"path": f"/dev/ttyUSB0:{BY_ID}:rwm"}]
    assert fields["groups"] == ["20"]


def test_folder_is_mounted_and_allows_its_drivers_devices():
    fields = passthrough.build_podman_device_fields(["/dev/snd:r"], {"/dev/snd:r": SOUND})
    assert [each["Source"] for each in fields["mounts"]] == ["/dev/snd"]
    rule = {"allow": True, "type": "c", "major": 116, "access": "r"}
    assert fields["device_cgroup_rule"] == [rule]
    assert fields["groups"] == ["29"]


def test_device_with_a_colon_is_bind_mounted():
    """Podman treats a colon as a separator."""
    name = "/dev/iio:device0"
    result = ResolvedDevice(path=name, nodes=(DeviceNode(major=244, minor=0, group=0),))
    fields = passthrough.build_podman_device_fields([name], {name: result})
    assert (fields["devices"], fields["groups"]) == ([], [])
    assert fields["device_cgroup_rule"][0]["minor"] == 0


def test_missing_device_is_left_for_podman_to_report():
    fields = passthrough.build_podman_device_fields(["/dev/video0"], {"/dev/video0": None})
    assert fields["devices"] == [{"path": "/dev/video0:/dev/video0:rwm"}]


def test_only_a_renumbered_device_recreates_the_container():
    """An unplugged device may return unchanged."""
    label = passthrough.encode_device_numbers_label(
        {BY_ID: ADAPTER, "/dev/snd": SOUND, "/dev/kvm": None}
    )
    assert tuple(passthrough.decode_device_numbers_label(label)) == (BY_ID,)
    moved = ResolvedDevice(path="/dev/ttyUSB1", nodes=(DeviceNode(major=188, minor=1, group=20),))
    assert not passthrough.device_numbers_differ(label, label)
    assert not passthrough.device_numbers_differ(
        label, passthrough.encode_device_numbers_label({BY_ID: None})
    )
    assert passthrough.device_numbers_differ(
        label, passthrough.encode_device_numbers_label({BY_ID: moved})
    )
