"""Hardware information from /sys and /proc."""

import pytest

from node.device import hardware


def write_file(root, place, text):
    path = root / place
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def test_reads_model_and_serial_from_the_device_tree(tmp_path):
    """The device tree ends its strings with a zero byte."""
    write_file(tmp_path, "proc/device-tree/model", "Raspberry Pi 4 Model B\0")
    write_file(tmp_path, "proc/device-tree/serial-number", "100000004a5b6c7d\0")
    assert hardware.model(tmp_path) == "Raspberry Pi 4 Model B"
    assert hardware.serial(tmp_path) == "100000004a5b6c7d"


def test_reads_model_and_serial_from_dmi(tmp_path):
    write_file(tmp_path, "sys/class/dmi/id/product_name", "NUC\n")
    write_file(tmp_path, "sys/class/dmi/id/product_serial", "G6BN\n")
    assert (hardware.model(tmp_path), hardware.serial(tmp_path)) == ("NUC", "G6BN")


@pytest.mark.parametrize("serial", ["To Be Filled By O.E.M.\n", "Default string\n", "\n"])
def test_ignores_placeholder_serials(tmp_path, serial):
    """Two devices must not appear to be the same."""
    write_file(tmp_path, "sys/class/dmi/id/product_serial", serial)
    assert hardware.serial(tmp_path) == ""


def test_mac_address_comes_from_a_physical_interface(tmp_path):
    write_file(tmp_path, "sys/class/net/cni0/type", "1\n")
    write_file(tmp_path, "sys/class/net/cni0/address", "aa:aa:aa:aa:aa:aa\n")
    write_file(tmp_path, "sys/class/net/lo/type", "772\n")
    assert hardware.mac_address(tmp_path) == ""
    write_file(tmp_path, "sys/class/net/eth0/type", "1\n")
    write_file(tmp_path, "sys/class/net/eth0/address", "52:54:00:00:00:01\n")
    write_file(tmp_path, "sys/class/net/eth0/device/vendor", "0x1af4\n")
    assert hardware.mac_address(tmp_path) == "52:54:00:00:00:01"


def test_camera_with_two_nodes_counts_once(tmp_path):
    """UVC has one node for video and one for metadata."""
    for node, index in (("video0", "0"), ("video1", "1"), ("video2", "0")):
        write_file(tmp_path, f"sys/class/video4linux/{node}/index", f"{index}\n")
    assert hardware.count_cameras(tmp_path) == 2


def add_device(root, number, name, node):
    """Add a character device as the kernel lists it."""
    write_file(root, f"sys/devices/any/{name}/uevent", f"MAJOR=1\nDEVNAME={node}\n")
    link = root / "sys/dev/char" / number
    link.parent.mkdir(parents=True, exist_ok=True)
    link.symlink_to(f"../../devices/any/{name}")


def test_lists_commonly_passed_through_devices(tmp_path):
    add_device(tmp_path, "188:0", "ttyUSB0", "ttyUSB0")
    add_device(tmp_path, "254:0", "gpiochip0", "gpiochip0")
    add_device(tmp_path, "226:128", "renderD128", "dri/renderD128")
    add_device(tmp_path, "116:2", "pcmC0D0p", "snd/pcmC0D0p")
    add_device(tmp_path, "1:3", "null", "null")
    assert hardware.peripheral_device_paths(tmp_path) == (
        "/dev/dri/renderD128",
        "/dev/gpiochip0",
        "/dev/snd/pcmC0D0p",
        "/dev/ttyUSB0",
    )


@pytest.mark.parametrize("node", ["", "../../etc/shadow", "/abs", "kvm/../../x", "sda"])
def test_ignores_an_unexpected_device_name(tmp_path, node):
    add_device(tmp_path, "10:232", "kvm", node)
    assert hardware.peripheral_device_paths(tmp_path) == ()


def test_ignores_a_device_unplugged_during_the_scan(tmp_path):
    link = tmp_path / "sys/dev/char/188:0"
    link.parent.mkdir(parents=True)
    link.symlink_to("../../devices/gone/ttyUSB0")
    assert hardware.peripheral_device_paths(tmp_path) == ()


def test_reports_a_disabled_cgroup_v2_controller(tmp_path):
    write_file(tmp_path, "sys/fs/cgroup/cgroup.controllers", "cpuset cpu io pids\n")
    assert hardware.missing_cgroup_controllers(tmp_path) == ("memory",)


def test_all_controllers_are_missing_if_none_is_delegated(tmp_path):
    write_file(tmp_path, "sys/fs/cgroup/cgroup.controllers", "\n")
    assert hardware.missing_cgroup_controllers(tmp_path) == hardware.CGROUP_CONTROLLERS


def test_cgroup_v1_has_one_folder_per_controller(tmp_path):
    assert hardware.missing_cgroup_controllers(tmp_path) == ()
    write_file(tmp_path, "sys/fs/cgroup/memory/tasks", "")
    write_file(tmp_path, "sys/fs/cgroup/cpu/tasks", "")
    assert hardware.missing_cgroup_controllers(tmp_path) == ("pids",)


def test_empty_sysfs_gives_no_information(tmp_path):
    assert hardware.model(tmp_path) == hardware.serial(tmp_path) == ""
    assert hardware.count_cameras(tmp_path) == 0
    assert hardware.peripheral_device_paths(tmp_path) == ()


def test_long_values_are_truncated(tmp_path):
    write_file(tmp_path, "sys/class/dmi/id/product_name", "x" * 10_000)
    assert len(hardware.model(tmp_path)) == hardware.MAX_SYSFS_TEXT_LENGTH
