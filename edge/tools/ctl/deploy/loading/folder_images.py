"""Makes the image of a folder that a manifest mounts with ``{ build = "FOLDER" }``.

Its one layer is a tar that is never stored: each range is read from the files themselves, so the
memory does not grow with their size. As with large folders, the result depends only on the paths,
contents and executable bits, so an unchanged folder makes no new revision.
"""

import bisect
import hashlib
import itertools
import tarfile
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from stat import S_ISDIR, S_IXUSR

from edge import manifest
from edge.blobs.stored_layers import StoredFile
from edge.errors import StoreError
from edge.manifest import Manifest, drafts, folder_archives
from edge.tools.ctl.build.local_images import COPY_BYTES, LocalImage
from edge.tools.ctl.deploy.loading.local_folders import LocalEntry
from edge.tools.ctl.deploy.loading.project_folder import ProjectFolder

_Part = bytes | StoredFile


class _FolderTar:
    """A folder's tar, which can be read by byte ranges."""

    def __init__(self, entries: Iterable[LocalEntry]) -> None:
        self._parts = list(_tar_parts(entries))
        sizes = (len(each) if isinstance(each, bytes) else each.size for each in self._parts)
        self._offsets = list(itertools.accumulate(sizes, initial=0))
        self.size = self._offsets[-1]

    def read(self, offset: int, length: int) -> bytes:
        """Return a range of the tar; raise `StoreError` if a file has gone or shrunk."""
        end = min(offset + length, self.size)
        first = bisect.bisect_right(self._offsets, offset) - 1
        numbers = range(first, bisect.bisect_left(self._offsets, end))
        return b"".join(self._read_part(number, offset, end) for number in numbers)

    def _read_part(self, number: int, start: int, end: int) -> bytes:
        part = self._parts[number]
        low = max(start - self._offsets[number], 0)
        high = min(end, self._offsets[number + 1]) - self._offsets[number]
        if isinstance(part, bytes):
            return part[low:high]
        content = part.read(low, high - low)
        if len(content) < high - low:
            raise StoreError(f"{part.path} changed while it was read; run the command again")
        return content


def make_image(entries: Iterable[LocalEntry]) -> LocalImage:
    """Return the image of a folder, reading each file once."""
    tar = _FolderTar(entries)
    checksum = hashlib.sha256()
    for offset in range(0, tar.size, COPY_BYTES):
        checksum.update(tar.read(offset, COPY_BYTES))
    digest = f"sha256:{checksum.hexdigest()}"
    return LocalImage(folder_archives.folder_index(digest, tar.size), {digest: tar.read})


def read_folders[T](parsed: Manifest, convert: Callable[[list[LocalEntry]], T]) -> dict[str, T]:
    """Apply ``convert`` to each folder that a manifest mounts as an image; key by image name.

    Raises `ManifestError` if a folder cannot be read.
    """
    project = ProjectFolder(parsed.file)
    names = drafts.mounted_folders(parsed)
    by_folder: dict[str, T] = {}
    for name, folder in names.items():
        try:
            if folder not in by_folder:
                by_folder[folder] = convert(project.list_image_folder(folder))
        except (OSError, StoreError) as error:
            problem = f"cannot make an image of {folder}: {getattr(error, 'strerror', error)}"
            raise manifest.image_error(parsed, name, problem) from error
    return {name: by_folder[folder] for name, folder in names.items()}


def _tar_parts(entries: Iterable[LocalEntry]) -> Iterator[_Part]:
    """Yield the parts of the tar. A file that links lead to is stored once, with hard links."""
    stored_as: dict[Path, str] = {}
    for path, source, status in entries:
        is_folder = S_ISDIR(status.st_mode)
        header = tarfile.TarInfo(path)
        header.type = tarfile.DIRTYPE if is_folder else tarfile.REGTYPE
        header.mode = 0o755 if is_folder or status.st_mode & S_IXUSR else 0o644
        header.size = 0 if is_folder else status.st_size
        if header.size and stored_as.setdefault(source, path) != path:
            header.type = tarfile.LNKTYPE
            header.linkname = stored_as[source]
            header.size = 0
        yield header.tobuf(tarfile.PAX_FORMAT, "utf-8")
        if header.size:
            yield StoredFile(str(source), header.size)
            yield bytes(-header.size % tarfile.BLOCKSIZE)
    yield bytes(2 * tarfile.BLOCKSIZE)  # the end of the archive
