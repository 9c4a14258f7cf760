"""What is in QEMU's image: a few programs of Debian, their libraries, our scripts.

Packages are unpacked and never run, so any machine builds it for any other. Only what
the programs load is taken: a quarter of what the packages bring.
"""

import struct
from pathlib import Path

from msgspec import Struct

from edge.errors import ImageError
from edge.image.content import tools

SUITE = "bookworm"
SCRIPTS = Path(__file__).parent / "scripts"
START = "/tutti/start"
PACKAGES = ("busybox-static", "qemu-utils", "socat")
FILES = ("bin/busybox", "usr/bin/qemu-img", "usr/bin/socat")
FETCH_WITHIN = 3600.0  # seconds, for 60 MB
# From elf(5), for 64-bit little-endian files.
MAGIC = b"\x7fELF\x02\x01"
HEADER = struct.Struct("<40xQ12xH")  # where the sections are, and how many
SECTION = struct.Struct("<4xI16xQQI20x")  # kind, place, size, section with its texts
DYNAMIC, NEEDED = 6, 1


class Processor(Struct, frozen=True, kw_only=True):
    """What differs from one architecture to the other."""

    name: str
    packages: tuple[str, ...]
    loader: str
    files: tuple[str, ...]


PROCESSORS = {
    "amd64": Processor(
        name="x86_64",
        packages=("qemu-system-x86", "ovmf"),
        loader="lib64/ld-linux-x86-64.so.2",
        files=(
            "usr/lib/x86_64-linux-gnu/qemu/accel-tcg-x86_64.so",
            "usr/share/ovmf/OVMF.fd",
            "usr/share/qemu/kvmvapic.bin",
            "usr/share/seabios/bios-256k.bin",
            "usr/share/seabios/vgabios-stdvga.bin",
        ),
    ),
    "arm64": Processor(
        name="aarch64",
        packages=("qemu-system-arm", "qemu-efi-aarch64"),
        loader="lib/ld-linux-aarch64.so.1",
        files=("usr/share/qemu-efi-aarch64/QEMU_EFI.fd",),
    ),
}


def unpack(architecture: str, root: Path) -> None:
    """Fetch Debian's packages, and unpack them into a new folder."""
    packages = (*PACKAGES, *PROCESSORS[architecture].packages)
    tools.call(
        *("mmdebstrap", "--variant=extract", "--mode=chrootless", "--skip=check/qemu"),
        f"--architectures={architecture}",
        f"--include={','.join(packages)}",
        *(SUITE, root),
        within=FETCH_WITHIN,
    )


def files(architecture: str, root: Path) -> dict[str, Path]:
    """Return each file of the image by its name there, of packages in ``root``."""
    of = PROCESSORS[architecture]
    folder = f"lib/{of.name}-linux-gnu"
    found = {of.loader: _find(root, f"{folder}/{Path(of.loader).name}")}
    waiting = [*FILES, *of.files, f"usr/bin/qemu-system-{of.name}"]
    while waiting:
        name = waiting.pop()
        if name not in found:
            found[name] = _find(root, name)
            loaded = _needed_libraries(found[name].read_bytes())
            waiting += [f"{folder}/{each}" for each in loaded]
    return found | {f"tutti/{each.name}": each for each in SCRIPTS.iterdir()}


def licences(root: Path) -> dict[str, Path]:
    """Return the terms of the packages in ``root``, as `files` does."""
    found = (each for each in root.glob("usr/share/doc/*/copyright") if each.is_file())
    return {str(each.relative_to(root)): each for each in found}


def _needed_libraries(content: bytes) -> tuple[str, ...]:
    """Return names such as ``libc.so.6``; none for what is no program."""
    if not content.startswith(MAGIC):
        return ()
    start, count = HEADER.unpack_from(content)
    sections = [*SECTION.iter_unpack(content[start : start + count * SECTION.size])]
    places = (
        sections[texts][1] + value
        for kind, at, size, texts in sections
        if kind == DYNAMIC
        for tag, value in struct.iter_unpack("<qQ", content[at : at + size])
        if tag == NEEDED
    )
    return tuple(content[at : content.index(0, at)].decode() for at in places)


def _find(root: Path, name: str) -> Path:
    for path in (root / name, root / "usr" / name):
        if path.is_file() and path.resolve().is_relative_to(root.resolve()):
            return path
    raise ImageError(f"cannot make QEMU's image: Debian's packages have no /{name}")
