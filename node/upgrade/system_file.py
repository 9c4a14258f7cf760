"""Reads ``system.json``, which describes the image that a device runs."""

from pathlib import Path

from msgspec import Struct

from edge.util import decoding, files

SYSTEM_FILE = Path("/usr/lib/tutti/system.json")
"""Exists only on a device that runs one of Tutti's images."""


class _Description(Struct, frozen=True):
    debian: int


def read_debian_release(root: Path = Path("/")) -> int:
    """Return the image's Debian release, such as 13; 0 if it is unknown, or without an image."""
    text = files.read_small_file_or_empty(str(root / SYSTEM_FILE.relative_to("/")))
    description = decoding.try_decode(text.encode(), _Description)
    return description.debian if description else 0
