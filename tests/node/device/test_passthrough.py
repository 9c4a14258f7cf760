"""What Podman is told of devices, by what was found behind their names."""

from node.device import passthrough
from node.device.passthrough import DeviceNode, ResolvedDevice

STICK = ResolvedDevice(path="/dev/ttyUSB0", nodes=(DeviceNode(major=188, minor=0, group=20),))
SOUND = ResolvedDevice(
    path="/dev/snd",
    is_folder=True,
    nodes=(DeviceNode(major=116, minor=1, group=29), DeviceNode(major=116, minor=2, group=0)),
)
BY_ID = "/dev/serial/by-id/usb-stick"


def test_a_device_has_the_name_that_was_written():
    """Not the one that it happens to have today."""
    fields = passthrough.render([BY_ID], {BY_ID: STICK})
    assert fields["devices"] == [{"path": f"/dev/ttyUSB0:{BY_ID}:rwm"}]
    assert fields["groups"] == ["20"]


def test_a_folder_is_shown_with_what_comes_later():
    """All devices of its drivers, and no others."""
    fields = passthrough.render(["/dev/snd:r"], {"/dev/snd:r": SOUND})
    assert [each["Source"] for each in fields["mounts"]] == ["/dev/snd"]
    rule = {"allow": True, "type": "c", "major": 116, "access": "r"}
    assert fields["device_cgroup_rule"] == [rule]
    assert fields["groups"] == ["29"]


def test_a_name_that_podman_cannot_spell_is_mounted():
    """It takes a colon for the end of a name."""
    name = "/dev/iio:device0"
    found = ResolvedDevice(path=name, nodes=(DeviceNode(major=244, minor=0, group=0),))
    fields = passthrough.render([name], {name: found})
    assert (fields["devices"], fields["groups"]) == ([], [])
    assert fields["device_cgroup_rule"][0]["minor"] == 0


def test_what_is_missing_is_left_to_podman():
    """It says so, and the device tries again."""
    fields = passthrough.render(["/dev/video0"], {"/dev/video0": None})
    assert fields["devices"] == [{"path": "/dev/video0:/dev/video0:rwm"}]


def test_a_container_is_made_anew_when_its_name_stands_for_another_device():
    """Not while the stick is out: it may come back as it was."""
    then = passthrough.encode_label({BY_ID: STICK, "/dev/snd": SOUND, "/dev/kvm": None})
    assert passthrough.names_in_label(then) == (BY_ID,)
    moved = ResolvedDevice(path="/dev/ttyUSB1", nodes=(DeviceNode(major=188, minor=1, group=20),))
    assert not passthrough.numbers_differ(then, then)
    assert not passthrough.numbers_differ(then, passthrough.encode_label({BY_ID: None}))
    assert passthrough.numbers_differ(then, passthrough.encode_label({BY_ID: moved}))
