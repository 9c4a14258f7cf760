"""How a device is asked for, and what a machine's few letters say of it."""

import pytest

from edge.placement import device_files

HAS = ("/dev/ttyS0", "/dev/net/tun", "/dev/apex_0", "/dev/serial/by-id/usb-stick-0001")
TOLD = device_files.hash_names(HAS)


@pytest.mark.parametrize(
    ("word", "asked"),
    [
        ("/dev/video0", ("/dev/video0", "/dev/video0", "rwm")),
        ("/dev/video0:/dev/video1", ("/dev/video0", "/dev/video1", "rwm")),
        ("/dev/video0:/dev/video1:rw", ("/dev/video0", "/dev/video1", "rw")),
        ("/dev/video0:r", ("/dev/video0", "/dev/video0", "r")),
        ("/dev/iio:device0", ("/dev/iio:device0", "/dev/iio:device0", "rwm")),
        ("/dev/by/pci-0:1:/dev/x", ("/dev/by/pci-0:1", "/dev/x", "rwm")),
    ],
)
def test_a_device_is_asked_for_as_everywhere(word, asked):
    """Names in by-path have colons of their own."""
    read = device_files.parse_mapping(word)
    assert (read.source, read.inside, read.access) == asked
    assert device_files.parse_mapping(device_files.format_mapping(read)) == read


@pytest.mark.parametrize("name", [*HAS, "/dev/null", "/dev/kvm"])
def test_what_is_there_is_never_said_to_be_missing(name):
    """Whether it is listed, told by a mark, or everywhere."""
    assert device_files.reason(f"{name}:/dev/x", ("/dev/kvm",), TOLD) is None


@pytest.mark.parametrize("name", ["/dev/ttyUSB0", "/dev/fuse", "/dev/net"])
def test_what_is_not_there_is_missing(name):
    """The name on the machine is named, not the one inside."""
    assert device_files.reason(f"{name}:/dev/x", (), TOLD) == f"has no {name}"


def test_a_device_of_the_first_release_knows_only_some_names():
    """It tells no marks: what it does not list may be there."""
    assert device_files.reason("/dev/video0", ("/dev/video0",), "") is None
    assert device_files.reason("/dev/ttyUSB0", ("/dev/video0",), "") == "has no /dev/ttyUSB0"
    why = device_files.reason("/dev/net/tun", ("/dev/video0",), "")
    assert why == "does not report whether it has /dev/net/tun: upgrade its edge-node"


def test_the_marks_of_a_small_machine_are_short():
    """They are in each report, also over a line that is paid by the byte."""
    assert len(device_files.hash_names(f"/dev/input/event{n}" for n in range(100))) <= 300


def test_a_machine_with_very_many_devices_is_believed_to_have_all():
    """It refuses by itself what it has not."""
    many = device_files.hash_names(f"/dev/sg{n}" for n in range(5000))
    assert device_files.reason("/dev/sg4999", (), many) is None


def test_the_names_that_a_machine_can_give_are_listed_once():
    """Two containers may have one device under two names."""
    words = ("/dev/ttyS0:/dev/a", "/dev/ttyS0", "/dev/kvm", "/dev/fuse")
    assert device_files.available_paths(words, ("/dev/kvm",), TOLD) == ("/dev/kvm", "/dev/ttyS0")
