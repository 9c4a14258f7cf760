"""Listing, resolving and watching a /dev that is laid out as by udev."""

import os
import stat

import pytest

from edge.errors import ConfigError
from node.device import devfs
from node.device.passthrough import DeviceNode

SERIAL = os.makedev(188, 0)
DIALOUT = 20


def add(root, name, number=SERIAL, mode=0o660 | stat.S_IFCHR):
    path = root / name
    path.parent.mkdir(parents=True, exist_ok=True)
    os.mknod(path, mode, number)
    path.chmod(mode & 0o777)
    os.chown(path, 0, DIALOUT)
    return path


@pytest.fixture
def dev(tmp_path):
    """Return a /dev with a USB serial adapter, a sound card and a disk."""
    add(tmp_path, "ttyUSB0")
    add(tmp_path, "snd/controlC0", os.makedev(116, 1))
    add(tmp_path, "null", os.makedev(1, 3))
    add(tmp_path, "sda", os.makedev(8, 0), 0o660 | stat.S_IFBLK)
    link = tmp_path / "serial/by-id/usb-stick"
    link.parent.mkdir(parents=True)
    link.symlink_to("../../ttyUSB0")
    return tmp_path


def test_lists_devices_links_and_folders_but_no_disks(dev):
    assert set(devfs.list_devices(dev)) == {
        "/dev/ttyUSB0",
        "/dev/serial/by-id/usb-stick",
        "/dev/snd",
        "/dev/snd/controlC0",
    }


@pytest.mark.parametrize("name", ["/dev/ttyUSB0", "/dev/serial/by-id/usb-stick"])
def test_resolves_a_device_by_any_of_its_names(dev, name):
    result = devfs.resolve_device(name, dev)
    assert (result.path, result.is_folder) == ("/dev/ttyUSB0", False)
    assert result.nodes == (DeviceNode(major=188, minor=0, group=DIALOUT),)


def test_resolves_a_folder_of_devices(dev):
    result = devfs.resolve_device("/dev/snd", dev)
    assert result.is_folder
    assert [node.major for node in result.nodes] == [116]


def test_unplugged_device_with_a_dangling_link_is_missing(dev):
    (dev / "ttyUSB0").unlink()
    assert devfs.resolve_device("/dev/serial/by-id/usb-stick", dev) is None
    assert "/dev/serial/by-id/usb-stick" not in devfs.list_devices(dev)


def test_rejects_a_block_device(dev):
    """Tutti's keys are on the disk."""
    with pytest.raises(ConfigError, match=r"/dev/sda .* mount it"):
        devfs.resolve_device("/dev/sda", dev)


def test_hotplug_is_reported_once(dev):
    watch = devfs.HotplugWatcher(dev)
    assert not watch.has_changed()
    add(dev, "bus/usb/001/004", os.makedev(189, 3))
    assert (watch.has_changed(), watch.has_changed()) == (True, False)


def test_renumbered_device_is_a_change(dev):
    watch = devfs.HotplugWatcher(dev)
    add(dev, "ttyUSB1", os.makedev(188, 1))
    assert watch.has_changed()
    link = dev / "serial/by-id/usb-stick"
    link.unlink()
    link.symlink_to("../../ttyUSB1")
    assert watch.has_changed()


def test_missing_dev_folder_has_no_devices(tmp_path):
    assert devfs.list_devices(tmp_path / "none") == {}
    assert not devfs.HotplugWatcher(tmp_path / "none").has_changed()


def test_ignores_the_empty_mount_point_that_the_systemd_unit_leaves(tmp_path, monkeypatch):
    monkeypatch.setattr(devfs, "HOST_DEV_MOUNT", tmp_path)
    assert devfs.resolve_devices(["/dev/zero"])["/dev/zero"] is not None
    add(tmp_path, "null", os.makedev(1, 3))
    assert devfs.host_dev_folder() == tmp_path
