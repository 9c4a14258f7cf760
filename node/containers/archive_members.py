"""The files of a folder, as a stream."""

from typing import IO, NamedTuple

from edge.model.folders import FolderEntry

CHUNK_BYTES = 256 * 1024


class Member(NamedTuple):
    """A file or subfolder of an archive. Read ``content`` before asking for the next member."""

    entry: FolderEntry
    size: int
    content: IO[bytes]
