"""Build a disk image from a recipe, with its checksum, package list and SBOM."""

import hashlib
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from edge import files
from edge.errors import ImageError
from edge.image.content import debian, tools
from edge.image.content.parts import Architecture, Parts, Wishes
from edge.image.content.recipe import Recipe
from edge.image.layout import packing
from edge.image.layout.assemble import Report, assemble
from edge.image.layout.card import Card

STAGED = 0.85
"""Fraction of the build that is done once the image parts exist."""
WORK = "/var/tmp"  # noqa: S108 - only a random subdirectory is used
"""Used unless TMPDIR is set. A build is too large for a tmpfs."""
PACKAGES, BILL, CHECKSUM = ".packages", ".spdx.json", ".sha256"
MEND = (
    "install the Debian packages qemu-user-static and arch-test; "
    "if systemd is not running, also run as root: "
    "mount -t binfmt_misc binfmt_misc /proc/sys/fs/binfmt_misc && "
    "/usr/lib/systemd/systemd-binfmt"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Built:
    """A finished image file and the files written next to it."""

    image: Path
    bytes: int
    sha256: str
    beside: tuple[Path, ...]


def build(
    recipe: Recipe, options: Wishes, card: Card, output: Path, report: Report
) -> Built:
    """Write an image to ``output``, compressed if its name ends in ``.zst``.

    Raises:
        ImageError: a tool is missing or failed. Temporary files are removed.
    """
    check(output)
    check_emulation(recipe.architecture)
    with workshop() as folder:
        (folder / "stage").mkdir()
        parts = debian.stage(
            recipe, options, folder / "stage", between(report, 0.0, STAGED)
        )
        return finish(parts, card, output, between(report, STAGED, 1.0))


def check(output: Path) -> None:
    """Raise `ImageError` now, not after minutes, if ``output`` is not writable."""
    if output.is_dir() or not output.parent.is_dir():
        raise ImageError(f"cannot write {output}: name a file in a folder that exists")
    if not os.access(output.parent, os.W_OK):
        raise ImageError(f"cannot write {output}: its folder is not writable")


def check_emulation(architecture: Architecture) -> None:
    """Fail early if this machine cannot run programs of ``architecture``.

    Debian packages run their own programs during installation. For another
    architecture, the kernel passes them to qemu-user through binfmt_misc.

    Raises:
        ImageError: programs of ``architecture`` cannot run here.
    """
    native = tools.call("dpkg", "--print-architecture").decode().strip()
    if native == architecture:
        return
    try:
        tools.call("arch-test", architecture)
    except ImageError as error:
        problem = f"cannot build for {architecture} on this {native} machine: {MEND}"
        raise ImageError(problem) from error


def finish(parts: Parts, card: Card, output: Path, report: Report) -> Built:
    """Assemble ``parts`` into ``output`` and write its sidecar files."""
    with workshop() as folder, packing.replacing(output) as part:
        if output.suffix == packing.SUFFIX:
            raw = folder / "raw.img"
            assemble(parts, card, raw, between(report, 0.0, 0.3))
            packing.pack(raw, part, between(report, 0.3, 1.0))
        else:
            assemble(parts, card, part, report)
    sidecars = {PACKAGES: parts.packages, BILL: parts.bill}
    for suffix, source in sidecars.items():
        with packing.replacing(beside(output, suffix), packing.READABLE) as part:
            shutil.copyfile(source, part)
    digest = write_checksum(output)
    return Built(
        image=output,
        bytes=output.stat().st_size,
        sha256=digest,
        beside=tuple(beside(output, each) for each in (*sidecars, CHECKSUM)),
    )


def write_checksum(image: Path) -> str:
    """Write ``IMAGE.sha256`` in the format of sha256sum; return the digest."""
    with image.open("rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
    text = f"{digest}  {image.name}\n"
    files.write(beside(image, CHECKSUM), text.encode(), mode=packing.READABLE)
    return digest


def beside(image: Path, suffix: str) -> Path:
    """Return the path of a file that accompanies an image, such as its SBOM."""
    return image.with_name(image.name + suffix)


@contextmanager
def workshop() -> Iterator[Path]:
    """Yield a temporary directory, which is removed even after Ctrl-C."""
    parent = os.environ.get("TMPDIR", WORK)
    try:
        temporary = TemporaryDirectory(
            prefix="tutti-image-", dir=parent, ignore_cleanup_errors=True
        )
    except OSError as error:
        problem = f"{error.strerror}; set TMPDIR to use another directory"
        raise ImageError(f"cannot work in {parent}: {problem}") from error
    with temporary as folder:
        try:
            yield Path(folder)
        except OSError as error:  # such as a full disk or a missing recipe folder
            raise ImageError(f"cannot build in {parent}: {error}") from error


def between(report: Report, first: float, last: float) -> Report:
    """Return a callback that maps a step's progress to ``first``…``last``."""

    def report_step(activity: str, fraction: float) -> None:
        report(activity, first + fraction * (last - first))

    return report_step
