"""Lists, resolves and watches the host's character devices in /dev.

The daemon's systemd unit has a private, empty /dev. The host's /dev is mounted next to
it, where the daemon can read names and owners but cannot open devices.
"""

import os
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path

from edge.errors import ConfigError
from edge.machines import KVM
from edge.model import Workload
from edge.placement import devices
from edge.placement.devices import EVERYWHERE
from node.device import passthrough
from node.device.passthrough import Found, Node

DEV = "/dev"
SHOWN = Path("/run/tutti-dev")
"""Where the systemd unit mounts the host's /dev."""
ALIASES = frozenset({"block", "char", "disk"})
"""Folders in /dev that only hold aliases of disks, or names made of device numbers."""
Names = dict[str, int]
"""Name → device number (makedev(3)), which can change when a device is replugged."""


def folder() -> Path:
    """Return the path at which this process sees the host's /dev."""
    return SHOWN if SHOWN.is_dir() else Path(DEV)


def names(root: Path) -> Names:
    """Return the host's character devices and the folders that contain them.

    Omits devices that every machine has. ``root`` comes from `host_dev_folder`.
    """
    numbers: Names = {}
    for path in _folders(str(root)):
        for entry in _entries(path):
            name = _host_path(entry.path, root)
            if EVERYWHERE.fullmatch(name) or entry.is_dir():
                continue
            number = _number(entry)
            if number is None:
                continue
            numbers[name] = number
            if not entry.is_symlink():
                numbers |= dict.fromkeys(_parent_folders(name), 0)
    return numbers


def find(name: str, root: Path) -> Found | None:
    """Resolve a path in /dev to its device nodes; return None if it is missing.

    Raises `ConfigError` if the path is not a character device or a folder of them.
    """
    path = (root / name.removeprefix(f"{DEV}/")).resolve()
    is_folder = path.is_dir()
    nodes = tuple(_nodes(sorted(path.rglob("*")) if is_folder else [path]))
    if nodes:
        return Found(path=_host_path(str(path), root), nodes=nodes, is_folder=is_folder)
    if path.exists():
        problem = f"cannot pass {name} to a container: not a character device"
        raise ConfigError(f"{problem}; mount it, and name its folder in `volumes`")
    return None


def given(workload: Workload) -> dict[str, Found | None]:
    """Resolve a workload's devices; a virtual machine gets KVM if the host has it."""
    if workload.disk is None:
        return known(workload.devices)
    return {name: device for name, device in known([KVM]).items() if device}


def known(entries: Iterable[str]) -> dict[str, Found | None]:
    """Resolve each entry of `edge.model.Workload.devices` to its device nodes.

    Raises `ConfigError` for a path that cannot be passed to a container.
    """
    root = folder()
    return {entry: find(devices.read(entry).source, root) for entry in entries}


def have_moved(label: str) -> bool:
    """Return whether the device numbers in a container's label are out of date."""
    names = passthrough.names(label)
    return bool(names) and passthrough.have_moved(
        label, passthrough.numbers(known(names))
    )


class DeviceWatch:
    """Detects hotplugged devices cheaply, by polling folder modification times."""

    def __init__(self, root: Path) -> None:
        """Take a first snapshot; ``root`` comes from `host_dev_folder`."""
        self.root = root
        self._times: dict[str, int] = {}
        self._names: Names = {}
        self.has_news()

    def has_news(self) -> bool:
        """Return whether a device was added, removed or renumbered since last time."""
        if self._times and all(_mtime(path) == at for path, at in self._times.items()):
            return False
        self._times = {path: _mtime(path) for path in _folders(str(self.root))}
        before, self._names = self._names, names(self.root)
        return before != self._names


def _folders(path: str) -> Iterator[str]:
    """Yield a folder and those below it that lie on the same file system."""
    yield path
    for entry in _entries(path):
        is_folder = entry.is_dir(follow_symlinks=False)
        if is_folder and entry.name not in ALIASES and not os.path.ismount(entry.path):
            yield from _folders(entry.path)


def _parent_folders(name: str) -> Iterator[str]:
    """Yield the parent folders of a device: ``/dev/bus/usb``, then ``/dev/bus``."""
    while (name := name.rpartition("/")[0]) != DEV:
        yield name


def _entries(path: str) -> tuple[os.DirEntry[str], ...]:
    try:
        with os.scandir(path) as entries:
            return tuple(entries)
    except OSError:  # removed together with its last device
        return ()


def _mtime(path: str) -> int:
    """Return a folder's modification time in nanoseconds, or 0 if it is gone."""
    try:
        return Path(path).stat().st_mtime_ns
    except OSError:
        return 0


def _number(entry: os.DirEntry[str]) -> int | None:
    try:
        status = entry.stat()
    except OSError:  # a dangling link to an unplugged device
        return None
    return status.st_rdev if stat.S_ISCHR(status.st_mode) else None


def _nodes(paths: Iterable[Path]) -> Iterator[Node]:
    for path in paths:
        try:
            status = path.lstat()
        except OSError:
            continue
        if stat.S_ISCHR(status.st_mode):
            yield Node(
                major=os.major(status.st_rdev),
                minor=os.minor(status.st_rdev),
                group=status.st_gid if status.st_mode & stat.S_IRWXG else 0,
            )


def _host_path(path: str, root: Path) -> str:
    """Translate a path below ``root`` to its path in the host's /dev."""
    return f"{DEV}{path.removeprefix(str(root))}"
