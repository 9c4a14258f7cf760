"""Turns a volume's seed into a tar archive, and into the label that identifies it."""

import hashlib
import tarfile
from collections.abc import Iterable, Iterator, Mapping
from stat import S_IROTH

from edge import folders
from edge.model.folders import Folder, FolderEntry
from node.containers.archive_members import CHUNK_BYTES, Member
from node.containers.container_spec import TAR_END_OF_ARCHIVE

TOP_FOLDER_MODE = 0o755
SHARED_FOLDER_MODE = 0o777
OTHER_SECRETS = "other-secrets"
"""Reported instead of a digest if a volume was given the current seed with other secret values."""


def file_contents(folder: Folder, secrets: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return the content of each file by path; ``secrets`` has the values by name."""
    files = (each for each in folder.entries if not each.is_folder)
    return {each.path: secrets[each.secret] if each.secret else each.content for each in files}


def build_tar(
    folder: Folder, contents: Mapping[str, bytes], modified_at: float, *, is_shared: bool
) -> bytes:
    """Return a seed as an archive without padding (see `build_tmpfs_mode_tar`).

    With ``is_shared``, every user may write to the folders that every user may read. Files keep
    their modes, as programs such as MySQL ignore a configuration file that everyone can write.
    """
    parts = [_header(None, 0, modified_at, is_shared=is_shared)]
    for entry in folder.entries:
        content = contents.get(entry.path, b"")
        header = _header(entry, len(content), modified_at, is_shared=is_shared)
        parts += (header, content, bytes(-len(content) % tarfile.BLOCKSIZE))
    return b"".join((*parts, TAR_END_OF_ARCHIVE))


def stream_tar(
    members: Iterable[Member], modified_at: float, *, is_shared: bool
) -> Iterator[bytes]:
    """Like `build_tar`, for the members of a large seed. No part is empty, which would end HTTP."""
    for entry, size, content in members:
        yield _header(entry, size, modified_at, is_shared=is_shared)
        while part := content.read(CHUNK_BYTES):
            yield part
        if padding := -size % tarfile.BLOCKSIZE:
            yield bytes(padding)
    yield TAR_END_OF_ARCHIVE


def _header(entry: FolderEntry | None, size: int, modified_at: float, *, is_shared: bool) -> bytes:
    """Return the tar header of an entry, or of the top folder."""
    header = tarfile.TarInfo(entry.path if entry else ".")
    header.mode = entry.mode if entry else TOP_FOLDER_MODE
    header.size = size
    header.mtime = int(modified_at)
    if entry is None or entry.is_folder:
        header.type = tarfile.DIRTYPE
        if is_shared and header.mode & S_IROTH:
            header.mode = SHARED_FOLDER_MODE
    return header.tobuf(tarfile.PAX_FORMAT, "utf-8")


def build_label(folder: Folder, contents: Mapping[str, bytes]) -> str:
    """Return ``DIGEST:HASH``. The hash covers secret values, so it must stay on the device."""
    hashes = b"".join(hashlib.sha256(each).digest() for each in contents.values())
    return f"{folders.digest(folder)}:{hashlib.sha256(hashes).hexdigest()}"


def reported_digest(given: str, current: str) -> str:
    """Return what to report for a volume, from its label and that of the current seed."""
    digest = given.partition(":")[0]
    return OTHER_SECRETS if given != current and current.startswith(f"{digest}:") else digest
