"""Turns a volume's seed into a tar archive, and into the label that identifies it."""

import hashlib
import tarfile
from collections.abc import Mapping
from stat import S_IROTH

from edge import folders
from edge.model.folders import Folder
from node.containers.container_spec import TAR_END_OF_ARCHIVE

TOP_FOLDER_MODE, SHARED_FOLDER_MODE = 0o755, 0o777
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
    parts: list[bytes] = []
    entries = ((each.path, each.mode) for each in folder.entries)
    for path, mode in ((".", TOP_FOLDER_MODE), *entries):
        header, content = tarfile.TarInfo(path), contents.get(path, b"")
        header.mode, header.size, header.mtime = mode, len(content), int(modified_at)
        if path not in contents:
            header.type = tarfile.DIRTYPE
            header.mode = SHARED_FOLDER_MODE if is_shared and mode & S_IROTH else mode
        padding = bytes(-len(content) % tarfile.BLOCKSIZE)
        parts += (header.tobuf(tarfile.PAX_FORMAT, "utf-8"), content, padding)
    return b"".join((*parts, TAR_END_OF_ARCHIVE))


def build_label(folder: Folder, contents: Mapping[str, bytes]) -> str:
    """Return ``DIGEST:HASH``. The hash covers secret values, so it must stay on the device."""
    hashes = b"".join(hashlib.sha256(each).digest() for each in contents.values())
    return f"{folders.digest(folder)}:{hashlib.sha256(hashes).hexdigest()}"


def reported_digest(given: str, current: str) -> str:
    """Return what to report for a volume, from its label and that of the current seed."""
    digest = given.partition(":")[0]
    return OTHER_SECRETS if given != current and current.startswith(f"{digest}:") else digest
