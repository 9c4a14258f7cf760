"""Types for an image build: its options, and the files that an image consists of."""

from dataclasses import dataclass
from pathlib import Path
from typing import Literal

Architecture = Literal["amd64", "arm64"]
"""The supported CPU architectures, by their Debian names."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BuildOptions:
    """The command-line options of an image build.

    ``ssh_key`` is one public key, or "" for no SSH server. ``has_firmware`` adds the recipe's
    non-free firmware. ``has_usb_import`` imports offline bundles from USB drives.
    """

    ssh_key: str = ""
    has_firmware: bool = False
    has_usb_import: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ImageParts:
    """The built files that an image is assembled from, all in the work directory.

    ``root`` is a squashfs, ``loader`` the EFI binary of systemd-boot, ``options`` the
    kernel command line, ``packages`` the package list and ``sbom`` an SPDX 2.3 JSON
    file. ``extra`` are further files by their path in the ESP, such as firmware for a
    board's boot ROM. ``epoch`` is SOURCE_DATE_EPOCH (Unix time), the only timestamp
    that may appear in an image.
    """

    architecture: Architecture
    title: str
    root: Path
    kernel: Path
    initrd: Path
    loader: Path
    options: str
    packages: Path
    sbom: Path
    extra: tuple[tuple[str, Path], ...] = ()
    epoch: int
