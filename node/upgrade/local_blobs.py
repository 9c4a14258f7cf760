"""Finds the blobs of releases on this device, and deletes the downloads that it no longer needs."""

import shutil
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from edge.blobs.stored_layers import StoredFile
from edge.documents.upgrades import Release, Upgrade
from edge.upgrades import releases
from edge.util import decoding
from node.upgrade.exchange import Exchange

BOOT_FOLDER = Path("/efi")
PARTITIONS_FOLDER = "tutti-dev/disk/by-partlabel"
"""The daemon's view of the partitions, in /run. An image's drop-in lets it read the slots."""


def find_blobs(exchange: Exchange, release: Release) -> dict[str, StoredFile]:
    """Return those blobs of a release that are downloaded or in a slot, unverified, by digest."""
    blobs = dict(_slot_blobs(release, exchange.settings.run.parent / PARTITIONS_FOLDER))
    for blob in release.blobs:
        if (path := exchange.blob_file(blob.digest)).exists():
            blobs[blob.digest] = StoredFile(str(path), blob.size)
    return blobs


def remove_unused(exchange: Exchange, upgrade: Upgrade | None) -> None:
    """Delete the downloads that neither an attempt, a delta nor a neighbour needs.

    Call it when the upgrade or the updater's record has changed, but not during a download.
    """
    record = exchange.read_record()
    if record is None or record.is_checking_health:
        return
    listed = upgrade.releases if upgrade and upgrade.action != "abort" else ()
    if record.system == releases.PACKAGE_SYSTEM:  # the fallback is the base after an abort
        remove_all_except(
            exchange, (record.running, *listed, *(upgrade.fallback if upgrade else ()))
        )
    else:  # the running release is read from its slot
        remove_all_except(exchange, (each for each in listed if each != record.running))


def remove_all_except(exchange: Exchange, kept: Iterable[Release | None]) -> None:
    """Delete the blobs and partial downloads of all other releases."""
    names = {exchange.blob_file(e.digest).name for each in kept if each for e in each.blobs}
    with suppress(OSError):
        for path in exchange.blob_file("any").parent.iterdir():
            if path.stem in names:
                continue
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink()


def _slot_blobs(release: Release, partitions: Path) -> Iterator[tuple[str, StoredFile]]:
    """Yield the blobs in a slot that holds the release. Boot files are recognised by their size."""
    if release.system == releases.PACKAGE_SYSTEM:
        return
    for slot in "ab":
        with suppress(OSError, *decoding.DECODE_ERRORS):
            folder = BOOT_FOLDER / slot
            if msgspec.json.decode((folder / "release.json").read_bytes(), type=Release) != release:
                continue
            by_size = {each.stat().st_size: each for each in folder.iterdir()}
            for blob in release.blobs:
                device = partitions / f"tutti-{blob.name}-{slot}"
                is_partition = blob.name in releases.PARTITION_BLOBS
                if path := device if is_partition else by_size.get(blob.size):
                    path.open("rb").close()  # an unreadable file must not be offered
                    yield blob.digest, StoredFile(str(path), blob.size)
