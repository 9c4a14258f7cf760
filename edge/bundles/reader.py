"""Finds a site's bundle in a folder, and reads its files. Every failure is a `BundleError`."""

import hashlib
from collections.abc import Iterator
from pathlib import Path

from msgspec import Struct

from edge.bundles import layout, media
from edge.bundles.layout import BundleError, BundleIndex, IndexEntry
from edge.util.text_utils import join_truncated
from edge.util.units import KIB

CHUNK_BYTES = 256 * KIB


class OfflineBundle(Struct, frozen=True, kw_only=True):
    """A bundle whose export finished."""

    folder: Path
    index: BundleIndex
    unfinished: str = ""
    """The folder name of a later export that was interrupted, for a warning."""


def find_bundle(root: Path, fleet: str, site: str) -> OfflineBundle:
    """Return a site's newest complete bundle; ``root`` is the folder that it was exported to."""
    is_bundle = layout.FOLDER_NAME.fullmatch(root.name) and is_complete(root)
    folders = [root] if is_bundle else [folder for _, folder in bundle_folders(root, site)]
    unfinished = ""
    others = []
    for folder in reversed(folders):
        if not is_complete(folder):
            unfinished = unfinished or folder.name
            continue
        index = read_index(folder)
        if (index.fleet, index.site) == (fleet, site):
            return OfflineBundle(folder=folder, index=index, unfinished=unfinished)
        others.append(f"site {index.site} of fleet {index.fleet}")
    advice = f"run `edgectl bundle export --site {site} DIR`"
    if unfinished:
        raise BundleError(f"cannot use {root / unfinished}: its export did not finish; {advice}")
    others = others or [folder.name for _, folder in bundle_folders(root)]
    only = f", only {join_truncated(others)}" if others else ""
    raise BundleError(f"{root} has no bundle for site {site} of fleet {fleet}{only}; {advice}")


def bundle_folders(root: Path, site: str = "") -> list[tuple[int, Path]]:
    """Return the number and folder of each export for a site, or for all sites; oldest first."""
    matches = filter(None, map(layout.FOLDER_NAME.fullmatch, media.list_folder(root)))
    return sorted((int(e["number"]), root / e[0]) for e in matches if site in {"", e["site"]})


def is_complete(folder: Path) -> bool:
    """Return whether a bundle's export finished."""
    return layout.INDEX_FILE in media.list_folder(folder)


def read_index(folder: Path) -> BundleIndex:
    """Return the index of the bundle in a folder."""
    return layout.decode_index(media.read_file(folder, layout.INDEX_FILE, layout.INDEX_MAX_BYTES))


def read_chunks(folder: Path, entry: IndexEntry) -> Iterator[bytes]:
    """Yield a file's content, then raise `BundleError` unless it matches the index."""
    checksum = hashlib.sha256()
    remaining = entry.size
    with media.open_file(folder, entry.name) as file:
        while remaining and (chunk := file.read(min(CHUNK_BYTES, remaining))):
            checksum.update(chunk)
            remaining -= len(chunk)
            yield chunk
        if remaining or file.read(1):
            raise layout.damaged(entry.name, f"it should have {entry.size} bytes")
    if checksum.hexdigest() != entry.sha256:
        raise layout.damaged(entry.name, "wrong checksum")


def read_device_file(bundle: OfflineBundle, device: str) -> bytes:
    """Return a device's sealed file, for `layout.open_documents`."""
    name = layout.device_file(device)
    entry = next((each for each in bundle.index.files if each.name == name), None)
    if entry is None:
        problem = f"the bundle has no documents for device {device}"
        raise BundleError(f"{problem}; `edgectl bundle export` says why it leaves a device out")
    if entry.size > layout.DEVICE_FILE_MAX_BYTES:
        raise layout.damaged(name, f"larger than {layout.DEVICE_FILE_MAX_BYTES} bytes")
    return b"".join(read_chunks(bundle.folder, entry))
