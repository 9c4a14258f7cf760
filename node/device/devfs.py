"""What is in this machine's /dev: the names that are told, and what is behind a name.

Our unit has a /dev of its own without any device. It sees the machine's beside it,
where it can read names and owners, and open nothing.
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
"""Where the unit file shows the machine's own /dev."""
ALIASES = frozenset({"block", "char", "disk"})
"""Folders of /dev with more names of disks, and with numbers for names."""
Names = dict[str, int]
"""Name → device number (makedev(3)), which changes when a stick is plugged in anew."""


def folder() -> Path:
    """Return where the machine's devices can be seen from here."""
    return SHOWN if SHOWN.is_dir() else Path(DEV)


def names(root: Path) -> Names:
    """Return the names of character devices, and of folders of them.

    But for those that every machine has. ``root`` is what `folder` returns.
    """
    found: Names = {}
    for path in _folders(str(root)):
        for entry in _entries(path):
            name = _shown(entry.path, root)
            if EVERYWHERE.fullmatch(name) or entry.is_dir():
                continue
            number = _number(entry)
            if number is None:
                continue
            found[name] = number
            if not entry.is_symlink():
                found |= dict.fromkeys(_folders_of(name), 0)
    return found


def find(name: str, root: Path) -> Found | None:
    """Return what is behind a name, None if nothing is.

    Raises `ConfigError` for what no container gets.
    """
    path = (root / name.removeprefix(f"{DEV}/")).resolve()
    is_folder = path.is_dir()
    nodes = tuple(_nodes(sorted(path.rglob("*")) if is_folder else [path]))
    if nodes:
        return Found(path=_shown(str(path), root), nodes=nodes, is_folder=is_folder)
    if path.exists():
        problem = f"cannot give {name} to a container: it is no character device"
        raise ConfigError(f"{problem}; mount it, and name its folder in `volumes`")
    return None


def given(workload: Workload) -> dict[str, Found | None]:
    """Return the devices of a workload as `known` does; a guest gets KVM if it can."""
    if workload.disk is None:
        return known(workload.devices)
    return {name: found for name, found in known([KVM]).items() if found}


def known(words: Iterable[str]) -> dict[str, Found | None]:
    """Return what is behind each word of `edge.model.Workload.devices` now.

    Raises `ConfigError` for what no container gets.
    """
    root = folder()
    return {word: find(devices.read(word).source, root) for word in words}


def have_moved(then: str) -> bool:
    """Return whether names stand for other devices than `passthrough.numbers` said."""
    names = passthrough.names(then)
    return bool(names) and passthrough.have_moved(
        then, passthrough.numbers(known(names))
    )


class DeviceWatch:
    """Notices what was plugged in or out, for the price of looking at a few folders."""

    def __init__(self, root: Path) -> None:
        """Remember what is there; ``root`` is what `folder` returns."""
        self.root = root
        self._times: dict[str, int] = {}
        self._names: Names = {}
        self.has_news()

    def has_news(self) -> bool:
        """Return whether a name came, went, or stands for another device."""
        if self._times and all(_time(path) == at for path, at in self._times.items()):
            return False
        self._times = {path: _time(path) for path in _folders(str(self.root))}
        before, self._names = self._names, names(self.root)
        return before != self._names


def _folders(path: str) -> Iterator[str]:
    """Yield a folder and those below it that lie on the same file system."""
    yield path
    for entry in _entries(path):
        is_folder = entry.is_dir(follow_symlinks=False)
        if is_folder and entry.name not in ALIASES and not os.path.ismount(entry.path):
            yield from _folders(entry.path)


def _folders_of(name: str) -> Iterator[str]:
    """Yield ``/dev/bus/usb`` and ``/dev/bus`` for what is in the first."""
    while (name := name.rpartition("/")[0]) != DEV:
        yield name


def _entries(path: str) -> tuple[os.DirEntry[str], ...]:
    try:
        with os.scandir(path) as found:
            return tuple(found)
    except OSError:  # it went, with the last device in it
        return ()


def _time(path: str) -> int:
    """Return when a folder last got or lost a name, 0 if it is gone."""
    try:
        return Path(path).stat().st_mtime_ns
    except OSError:
        return 0


def _number(entry: os.DirEntry[str]) -> int | None:
    try:
        found = entry.stat()
    except OSError:  # a link to what was unplugged
        return None
    return found.st_rdev if stat.S_ISCHR(found.st_mode) else None


def _nodes(paths: Iterable[Path]) -> Iterator[Node]:
    for path in paths:
        try:
            found = path.lstat()
        except OSError:
            continue
        if stat.S_ISCHR(found.st_mode):
            yield Node(
                major=os.major(found.st_rdev),
                minor=os.minor(found.st_rdev),
                group=found.st_gid if found.st_mode & stat.S_IRWXG else 0,
            )


def _shown(path: str, root: Path) -> str:
    """Return the name by which everybody else knows a path."""
    return f"{DEV}{path.removeprefix(str(root))}"
