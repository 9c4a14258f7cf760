"""Identifies releases, and presents them to the hub's image store.

A release is stored and transferred like a container image whose layers are its blobs. Its ID is
the ID of that image, so a device that has the signed release needs no index from anyone.
"""

import re

import msgspec

from edge.blobs.image_index import ImageIndex
from edge.documents.upgrades import Release, ReleaseBlob, Upgrade

REBOOTING_FEATURE = "rebooting"
"""Reported by a device that is handing over its work before a reboot."""
FEATURE = "upgrades"
"""The feature that a daemon lists in its status report if it can read `Upgrade` documents."""
LOADER_COUNTS_FEATURE = "boot-counter/loader"
"""Reported by an image device on which systemd-boot counts the boot attempts of a trial."""
INITRD_COUNTS_FEATURE = "boot-counter/initrd"
"""Reported instead if only the initrd can count, so that an earlier failure never rolls back."""
PACKAGE_SYSTEM = "package"
PACKAGE_BLOB = "data"
"""The only blob of a package: the uncompressed tar of the files in its ``.deb``."""
ROOT_BLOB = "root"
"""The root file system of an image. Its other blobs are the files of the boot partition."""
BOOT_BLOB = "boot"
"""The whole boot partition of a Raspberry Pi's slot, instead of its files."""
PARTITION_BLOBS = (ROOT_BLOB, BOOT_BLOB)
"""The blobs that are written to the partition tutti-BLOB-SLOT."""


def release_index(release: Release) -> ImageIndex:
    """Return the image that holds a release. Devices rely on this encoding, so it never changes."""
    config = {"release": release, "rootfs": {"diff_ids": [each.digest for each in release.blobs]}}
    encoded = msgspec.json.encode(config, order="deterministic")
    return ImageIndex(encoded, tuple(each.size for each in release.blobs))


def release_id(release: Release) -> str:
    """Return the ``sha256:<hex>`` digest that identifies a release."""
    return release_index(release).image_id


def release_id_or_empty(release: Release | None) -> str:
    """Return a release's ID, or "" for None, which stands for a release from apt or pip."""
    return release_id(release) if release else ""


def find_release(upgrade: Upgrade, system: str, architecture: str) -> Release | None:
    """Return the release that an upgrade has for one kind of device."""
    key = (system, architecture)
    return next((e for e in upgrade.releases if (e.system, e.architecture) == key), None)


def find_blob(release: Release, name: str) -> ReleaseBlob | None:
    """Return the blob of a release that has this name."""
    return next((each for each in release.blobs if each.name == name), None)


def version_key(version: str) -> tuple[tuple[int, ...], int, int]:
    """Return a key that orders Tutti's versions, such as ``0.3.0rc1`` before ``0.3.0``."""
    match = re.match(r"([\d.]*?)\.?(?:(dev|a|b|rc)(\d*)|[^\d.]|$)", version)
    numbers, stage, count = match.groups("") if match else ("", "", "")
    rank = ("dev", "a", "b", "rc", "").index(stage)
    return tuple(int(each or 0) for each in numbers.split(".")), rank, int(count or 0)
