"""Reads hardware information from /sys and /proc, using only the standard library.

The values are not trustworthy: the owner of a device can forge them.
"""

from contextlib import suppress
from pathlib import Path

from edge.placement.device_files import COMMON_DEVICE_PATTERN

MODEL_FILES = ("proc/device-tree/model", "sys/class/dmi/id/product_name")
SERIAL_FILES = ("proc/device-tree/serial-number", "sys/class/dmi/id/product_serial")
MAX_SYSFS_TEXT_LENGTH = 256
DEV_PATH_PREFIX = "/dev/"
CGROUP_CONTROLLERS = ("memory", "cpu", "pids")
"""The cgroup controllers that enforce a workload's resource limits."""
DEVNAME_PREFIX = "DEVNAME="
"""The prefix of the line in a sysfs uevent file that holds a device's path below /dev."""
ARPHRD_ETHER = "1"
"""The sysfs interface type for Ethernet (if_arp.h), which Wi-Fi interfaces report too."""
PLACEHOLDER_SERIALS = frozenset(
    {
        "",
        "0",
        "0000000000000000",
        "0123456789",
        "1234567890",
        "default string",
        "n/a",
        "none",
        "not applicable",
        "not specified",
        "system serial number",
        "to be filled by o.e.m.",
        "unknown",
    }
)
"""Placeholders that vendors use instead of a serial number, in lower case."""


def model(root: Path) -> str:
    """Return the hardware's model name, or "" if it is unknown."""
    return next(filter(None, (read_text(root / name) for name in MODEL_FILES)), "")


def serial(root: Path) -> str:
    """Return the serial number, or "" if it is missing or a placeholder."""
    serials = (read_text(root / name) for name in SERIAL_FILES)
    return next((each for each in serials if each.lower() not in PLACEHOLDER_SERIALS), "")


def mac_address(root: Path) -> str:
    """Return the MAC address of the first physical interface, or "" if there is none.

    Bridges, tunnels and container interfaces are skipped.
    """
    for card in sorted((root / "sys/class/net").glob("*")):
        is_card = (card / "device").exists() and read_text(card / "type") == ARPHRD_ETHER
        if is_card and (address := read_text(card / "address")):
            return address
    return ""


def count_cameras(root: Path) -> int:
    """Count video capture devices; each has several nodes, but one with index 0."""
    nodes = (root / "sys/class/video4linux").glob("*/index")
    return sum(read_text(each) == "0" for each in nodes)


def missing_cgroup_controllers(root: Path) -> tuple[str, ...]:
    """Return the cgroup controllers that are missing or disabled.

    Supports cgroup v2, and v1 with one folder per controller. In a container without
    delegated controllers, v2 lists none.
    """
    groups = root / "sys/fs/cgroup"
    try:
        available = (groups / "cgroup.controllers").read_text(encoding="ascii").split()
    except OSError:
        available = [each for each in CGROUP_CONTROLLERS if (groups / each).is_dir()]
        if not available:  # nothing is known
            return ()
    return tuple(each for each in CGROUP_CONTROLLERS if each not in available)


def peripheral_device_paths(root: Path) -> tuple[str, ...]:
    """Return the sorted /dev paths of common peripherals, for the device's status report.

    Reads sysfs, because the daemon's systemd unit has a private, empty /dev.
    """
    nodes: set[str] = set()
    with suppress(OSError):  # no sysfs
        for device in (root / "sys/dev/char").iterdir():
            # Most entries are terminals, which this cheap check rules out.
            if COMMON_DEVICE_PATTERN.fullmatch(DEV_PATH_PREFIX + _kernel_name(device)):
                nodes.add(_device_path(device))
    return tuple(sorted(DEV_PATH_PREFIX + node for node in nodes if node))


def _kernel_name(device: Path) -> str:
    try:
        return device.readlink().name
    except OSError:
        return ""


def _device_path(device: Path) -> str:
    """Return a device's path below /dev, which may include a folder."""
    lines = read_text(device / "uevent").splitlines()
    names = (each.removeprefix(DEVNAME_PREFIX) for each in lines if each.startswith(DEVNAME_PREFIX))
    node = next(names, "")
    return node if COMMON_DEVICE_PATTERN.fullmatch(DEV_PATH_PREFIX + node) else ""


def read_text(path: Path) -> str:
    """Return the start of a small file, or "" if it cannot be read."""
    try:
        with path.open("rb") as file:
            content = file.read(MAX_SYSFS_TEXT_LENGTH)
    except OSError:
        return ""
    # The device tree ends its strings with a zero byte.
    return content.decode(errors="replace").strip("\0\n\t ")
