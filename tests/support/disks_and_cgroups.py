"""File systems on loop files, which can lose power, and cgroups that stand in for containers."""

import os
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from node.replication.engine.jobs import Writer
from tests.support.labs import wait

SECTOR_BYTES, SECTORS_WRITTEN, IN_FLIGHT = 512, 6, 8
"""The last two are fields of a block device's ``stat`` file."""
FORGETFUL = "noauto_da_alloc,commit=600"
"""Mount options with which ext4 saves as little as possible that was not synced."""
CGROUPS = Path("/sys/fs/cgroup")


def run(*argv: str | Path) -> None:
    result = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert not result.returncode, f"{argv}: {result.stdout}{result.stderr}"


class LoopDisk:
    """An ext4 file system on a sparse file."""

    def __init__(
        self, path: Path, mebibytes: int, options: str = "defaults", features: str = ""
    ) -> None:
        self.path, self._options = path, f"loop,noatime,{options}"
        self._image, self._saved = path.with_suffix(".img"), path.with_suffix(".saved")
        path.mkdir()
        eager = "lazy_itable_init=0,lazy_journal_init=0"  # otherwise the kernel writes later
        layout = ("-b", "4096", "-E", eager, *(("-O", features) if features else ()))
        run("mke2fs", "-qt", "ext4", *layout, self._image, f"{mebibytes}M")
        self._mount()

    def close(self) -> None:
        if self.path.is_mount():
            run("umount", "--lazy", self.path)
        self._image.unlink()

    def written_bytes(self) -> int:
        """Write the cache out; return all that the device has written, with ext4's own journal."""
        run("sync", "--file-system", self.path)
        return self._counters()[SECTORS_WRITTEN] * SECTOR_BYTES

    def save_state(self) -> None:
        """Copy what has reached the device. The programs that write to it must be stopped."""

        def copy_undisturbed() -> bool:
            before = self._counters()
            run("cp", "--sparse=always", self._image, self._saved)
            after = self._counters()
            is_idle = not before[IN_FLIGHT] and not after[IN_FLIGHT]
            return is_idle and before[SECTORS_WRITTEN] == after[SECTORS_WRITTEN]

        wait(copy_undisturbed, "the kernel stops writing", every=0.001)

    def restore_state(self) -> None:
        """Mount the saved state, as after a power cut. No program may have files open."""
        run("umount", self.path)
        self._saved.replace(self._image)
        self._mount()

    def reboot(self) -> None:
        """Mount a copy of the disk, for which the kernel has no keys.

        The original may stay mounted in the namespace of a test that runs at the same time.
        """
        run("sync", "--file-system", self.path)
        self.save_state()
        self.restore_state()

    def read_raw(self) -> bytes:
        run("sync", "--file-system", self.path)
        return self._image.read_bytes()

    def _mount(self) -> None:
        run("mount", "-o", self._options, self._image, self.path)

    def _counters(self) -> list[int]:
        device = self.path.stat().st_dev
        text = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text()
        return [int(each) for each in text.split()]


@contextmanager
def tmpfs(path: Path, options: str) -> Iterator[Path]:
    path.mkdir()
    run("mount", "-t", "tmpfs", "-o", options, "tmpfs", path)
    try:
        yield path
    finally:
        run("umount", "--lazy", path)


def freezer_roots() -> dict[str, Path]:
    """Return this machine's cgroup hierarchies that can freeze, by version."""
    v2 = CGROUPS / "unified" if (CGROUPS / "unified").is_dir() else CGROUPS
    markers = {"v1": CGROUPS / "freezer" / "tasks", "v2": v2 / "cgroup.controllers"}
    return {version: each.parent for version, each in markers.items() if each.exists()}


class Cgroup:
    """A cgroup that is named like a container's."""

    def __init__(self, version: str = "") -> None:
        self._version, self._id = version or min(freezer_roots()), os.urandom(32).hex()
        self._path = freezer_roots()[self._version] / f"tutti-test-{self._id}"
        self._path.mkdir()
        self._children: list[subprocess.Popen[bytes]] = []

    @property
    def writers(self) -> tuple[Writer, ...]:
        return (Writer(self._id, self._children[0].pid),)

    @property
    def is_frozen(self) -> bool:
        if self._version == "v1":
            return (self._path / "freezer.state").read_text().strip() == "FROZEN"
        return "frozen 1" in (self._path / "cgroup.events").read_text()

    def spawn(self, argv: Sequence[str | Path], log: Path) -> subprocess.Popen[bytes]:
        enter = ("sh", "-ec", 'echo $$ >"$0"; exec "$@"', self._path / "cgroup.procs")
        with log.open("ab") as output:
            child = subprocess.Popen((*enter, *argv), stdout=output, stderr=output)
        self._children.append(child)
        wait(lambda: child.pid in self._pids() or child.poll() is not None, "a start", every=0.002)
        return child

    def set_frozen(self, *, is_frozen: bool) -> None:
        def apply() -> bool:
            if self._version == "v1":
                (self._path / "freezer.state").write_text("FROZEN" if is_frozen else "THAWED")
            else:
                (self._path / "cgroup.freeze").write_text(str(int(is_frozen)))
            return self.is_frozen == is_frozen

        wait(apply, "the freezer", every=0.001)

    def kill(self) -> None:
        """Kill all processes at the same moment."""
        self.set_frozen(is_frozen=True)
        for pid in self._pids():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self.set_frozen(is_frozen=False)
        while self._children:
            self._children.pop().wait()
        wait(lambda: not self._pids(), "an empty cgroup", every=0.002)

    def close(self) -> None:
        self.kill()
        self._path.rmdir()

    def _pids(self) -> list[int]:
        return [int(each) for each in (self._path / "cgroup.procs").read_text().split()]
