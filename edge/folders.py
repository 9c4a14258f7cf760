"""Builds, measures and compares the folders in a deployment."""

import hashlib
from contextlib import suppress
from typing import NamedTuple

import msgspec

from edge.model.folders import MAX_FOLDER_ENTRIES, Folder, FolderEntry
from edge.util.text_utils import pluralise
from edge.util.units import format_size

BUDGET = 240 * 1024
"""Bytes that the folders of a deployment may take at most; its settings need the rest."""
ARCHIVE_MAX_BYTES, ARCHIVE_MAX_ENTRIES = 64 << 20, 20_000
"""The limits of a larger folder, which travels as an image (`edge.manifest.folder_archives`)."""
IMAGE_MOUNT_ADVICE = 'mount a folder as an image, with "/path" = { build = "FOLDER" } in `mounts`'
"""The remedy for a file or folder that exceeds a limit."""
ARCHIVE_ENCODED_BYTES = 256
"""Bytes that such a folder takes in the deployment, without its secrets."""
GIT_FOLDER = ".git"
"""Never sent: it changes at every fetch, and its history may hold secrets that cannot be seen."""
DIGEST_CHARS = 12  # enough to notice an edit


class FolderContents(NamedTuple):
    """A folder as read from the operator's disk."""

    folder: Folder
    skipped: tuple[str, ...] = ()
    """The paths of what cannot be sent: sockets, pipes, and links to nothing in the project."""


def file_entry(path: str, mode: int, content: bytes) -> FolderEntry:
    """Return the entry for a file, as text if it is text."""
    with suppress(UnicodeDecodeError):
        if b"\0" not in content:
            return FolderEntry(path=path, mode=mode, text=content.decode())
    return FolderEntry(path=path, mode=mode, data=content)


def digest(folder: Folder) -> str:
    """Return a short hash of a folder. It reveals nothing about the values of its secrets."""
    return hashlib.sha256(msgspec.json.encode(folder)).hexdigest()[:DIGEST_CHARS]


def encoded_size(folder: Folder) -> int:
    """Return how many bytes a folder adds to a signed deployment."""
    return len(msgspec.json.encode(folder))


def needs_archive(folder: Folder) -> bool:
    """Return whether a folder is too large for any deployment."""
    return len(folder.entries) > MAX_FOLDER_ENTRIES or encoded_size(folder) > BUDGET


def describe(folder: Folder) -> str:
    """Summarise a folder by its number of files and its digest."""
    count = sum(not each.is_folder for each in folder.entries)
    if folder.archive:
        files = pluralise(count + folder.archive.files, "file")
        return f"{files}, {format_size(folder.archive.size)} via the hub ({digest(folder)})"
    return f"{pluralise(count, 'file')} ({digest(folder)})"
