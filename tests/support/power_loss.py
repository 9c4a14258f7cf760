"""An ext4 file system that loses its power while a program writes to it."""

import filecmp
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

IMAGE_SIZE = 8 * 1024 * 1024
# The kernel's own commits would make an unsynced write durable by luck.
OPTIONS = "loop,commit=300"


def record_progress(count: Path, number: int) -> None:
    """Note, outside the image, which write has returned."""
    with count.open("r+b", buffering=0) as file:
        file.write(b"%12d" % number)


def run(*words: object) -> None:
    """Run a program that must succeed."""
    subprocess.run([str(each) for each in words], check=True, capture_output=True)


@contextmanager
def mounted(image: Path, at: Path) -> Iterator[Path]:
    """Mount an image for a while."""
    at.mkdir(exist_ok=True)
    run("mount", "-o", OPTIONS, image, at)
    try:
        yield at
    finally:
        run("umount", at)


@dataclass(frozen=True)
class Machine:
    """A disk that can lose its power."""

    image: Path
    disk: Path

    def cut(self) -> Path:
        """Return the disk image as a power cut would leave it now.

        The kernel may write its journal during a copy, so copy until two in a row are equal.
        """
        copy, again = self.image.with_suffix(".cut"), self.image.with_suffix(".again")
        self._copy(copy)
        while True:
            self._copy(again)
            if filecmp.cmp(copy, again, shallow=False):
                return copy
            copy, again = again, copy

    def _copy(self, to: Path) -> None:
        """Copy the disk to a new file instead of overwriting the old one.

        A lab that starts meanwhile inherits every mount. The kernel would reuse that mount and its
        cached data for the same file.
        """
        to.unlink(missing_ok=True)
        shutil.copyfile(self.image, to)

    @contextmanager
    def booted(self) -> Iterator[Path]:
        """Cut the power and boot what is left, beside the machine that goes on."""
        with mounted(self.cut(), self.disk.with_name("after")) as disk:
            yield disk


@pytest.fixture
def machine(tmp_path) -> Iterator[Machine]:
    """Return a machine with a fresh ext4, mounted."""
    image = tmp_path / "disk"
    with image.open("wb") as file:
        file.truncate(IMAGE_SIZE)
    run("mkfs.ext4", "-q", "-F", image)
    with mounted(image, tmp_path / "mounted") as disk:
        yield Machine(image=image, disk=disk)


def pause_process(process: subprocess.Popen[bytes]) -> None:
    """Stop a process and wait until the kernel is done with its last call."""
    process.send_signal(signal.SIGSTOP)
    stat = Path(f"/proc/{process.pid}/stat")
    while stat.read_text().rpartition(")")[2].split()[0] != "T":
        time.sleep(0.0005)
