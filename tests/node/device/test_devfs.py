"""Names in /dev, and what is behind them: made here as udev makes them."""

import os
import stat

import pytest

from edge.errors import ConfigError
from node.device import devfs
from node.device.passthrough import DeviceNode

SERIAL = os.makedev(188, 0)
DIALOUT = 20


def add(root, name, number=SERIAL, mode=0o660 | stat.S_IFCHR):
    """Make a device node."""
    path = root / name
    path.parent.mkdir(parents=True, exist_ok=True)
    os.mknod(path, mode, number)
    path.chmod(mode & 0o777)
    os.chown(path, 0, DIALOUT)
    return path


@pytest.fixture
def dev(tmp_path):
    """A machine with a stick on USB, a card for sound, and a disk."""
    add(tmp_path, "ttyUSB0")
    add(tmp_path, "snd/controlC0", os.makedev(116, 1))
    add(tmp_path, "null", os.makedev(1, 3))
    add(tmp_path, "sda", os.makedev(8, 0), 0o660 | stat.S_IFBLK)
    link = tmp_path / "serial/by-id/usb-stick"
    link.parent.mkdir(parents=True)
    link.symlink_to("../../ttyUSB0")
    return tmp_path


def test_every_name_of_a_device_is_told(dev):
    """Links as well, and folders that can be given whole; no disks."""
    assert set(devfs.list_devices(dev)) == {
        "/dev/ttyUSB0",
        "/dev/serial/by-id/usb-stick",
        "/dev/snd",
        "/dev/snd/controlC0",
    }


@pytest.mark.parametrize("name", ["/dev/ttyUSB0", "/dev/serial/by-id/usb-stick"])
def test_a_device_is_found_by_any_of_its_names(dev, name):
    """With the group that may use it."""
    found = devfs.resolve_device(name, dev)
    assert (found.path, found.is_folder) == ("/dev/ttyUSB0", False)
    assert found.nodes == (DeviceNode(major=188, minor=0, group=DIALOUT),)


def test_a_folder_of_devices_is_found_whole(dev):
    """A sound card is several devices."""
    found = devfs.resolve_device("/dev/snd", dev)
    assert found.is_folder
    assert [node.major for node in found.nodes] == [116]


def test_what_was_unplugged_is_not_there(dev):
    """Its link may stay for a moment."""
    (dev / "ttyUSB0").unlink()
    assert devfs.resolve_device("/dev/serial/by-id/usb-stick", dev) is None
    assert "/dev/serial/by-id/usb-stick" not in devfs.list_devices(dev)


def test_no_container_gets_a_disk(dev):
    """Tutti's keys are on it."""
    with pytest.raises(ConfigError, match=r"/dev/sda .* mount it"):
        devfs.resolve_device("/dev/sda", dev)


def test_plugging_in_is_news_once(dev):
    """In a folder that was not there before, too."""
    watch = devfs.DeviceWatch(dev)
    assert not watch.has_changed()
    add(dev, "bus/usb/001/004", os.makedev(189, 3))
    assert (watch.has_changed(), watch.has_changed()) == (True, False)


def test_another_stick_under_the_same_name_is_news(dev):
    """After a reboot, or when it was plugged in again."""
    watch = devfs.DeviceWatch(dev)
    add(dev, "ttyUSB1", os.makedev(188, 1))
    assert watch.has_changed()
    link = dev / "serial/by-id/usb-stick"
    link.unlink()
    link.symlink_to("../../ttyUSB1")
    assert watch.has_changed()


def test_a_machine_without_dev_has_no_devices(tmp_path):
    """And that is no error."""
    assert devfs.list_devices(tmp_path / "none") == {}
    assert not devfs.DeviceWatch(tmp_path / "none").has_changed()
