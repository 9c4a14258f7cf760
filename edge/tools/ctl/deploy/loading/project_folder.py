"""Reads the files that a manifest or Compose file refers to."""

from collections.abc import Callable, Iterable, Mapping
from errno import EACCES, EFBIG, EINVAL
from itertools import islice
from pathlib import Path
from stat import S_ISREG

from edge import folders
from edge.folders import FolderContents
from edge.model.folders import FolderEntry
from edge.tools.ctl.deploy.loading import file_mistakes, local_folders
from edge.tools.ctl.deploy.loading.file_mistakes import LFS_POINTER_MAX_BYTES
from edge.tools.ctl.deploy.loading.local_folders import LocalEntry
from edge.tools.ctl.home.protected_files import ProtectedFiles
from edge.util.text_utils import join_truncated
from edge.util.units import MIB

MAX_PROJECT_FILE_BYTES = MIB
"""Size limit for a manifest, a Compose file or a file they refer to. Parsers may allow less."""
FILE_TOO_LARGE_MESSAGE = f"the file is larger than {MAX_PROJECT_FILE_BYTES} bytes"
MAX_LISTED_FILES = 100
"""How many files of a bind-mounted folder are listed. A larger folder is not configuration."""
type PathCallback = Callable[[Path], None]


class ProjectFolder:
    """Reads files in the folder of a manifest or Compose file, and nowhere else."""

    def __init__(
        self, file: str, start: Path | None = None, on_read: PathCallback | None = None
    ) -> None:
        """Resolve paths relative to ``start``, by default the folder of ``file``."""
        self._folder = Path(file).parent
        self._protected = ProtectedFiles()
        self._start = start or self._folder
        self._on_read = on_read
        self._contents: dict[Path, FolderContents | OSError] = {}
        """Each folder is read once, however many services mount it."""
        self.mistakes: dict[Path, str] = {}
        """What is wrong with the files that were read, if anything (`file_mistakes`)."""

    def read(self, name: str) -> bytes:
        """Return a whole file; raise `OSError`, with `EFBIG` if it is too large."""
        path = self._resolve(name)
        if path.exists() and not (path.is_file() or path.is_dir()):  # a pipe would block forever
            raise OSError(EINVAL, "it is a pipe, socket or device; use a regular file")
        with path.open("rb") as file:
            content = file.read(MAX_PROJECT_FILE_BYTES + 1)
        if len(content) > MAX_PROJECT_FILE_BYTES:
            advice = f"shorten it, or {folders.IMAGE_MOUNT_ADVICE}"
            raise OSError(EFBIG, f"{FILE_TOO_LARGE_MESSAGE}; {advice}")
        self._check_content(name, content)
        return content

    def read_outside(self, name: str, patterns: Iterable[str]) -> bytes:
        """Like `read`, for a file in any folder whose real name matches one of ``patterns``."""
        anywhere = ProjectFolder("/", self._start, self._on_read)
        path = anywhere._resolve(name)
        if path.exists() and not any(map(path.match, patterns)):
            problem = "the file is not in the folder of the manifest"
            raise PermissionError(
                EACCES, f"{problem}; move it there, or name it {' or '.join(patterns)}"
            )
        return anywhere.read(name)

    def list_file_sizes(self, name: str) -> Mapping[str, int] | None:
        """Return the files in a folder with their sizes, at most `MAX_LISTED_FILES`."""
        path = self._resolve(name)
        try:
            status = path.stat()  # newer Pythons' `exists` hides symlink loops and other errors
        except FileNotFoundError, NotADirectoryError:
            return None
        if S_ISREG(status.st_mode):
            return {"": status.st_size}
        files = islice(filter(Path.is_file, path.rglob("*")), MAX_LISTED_FILES)
        return {str(each.relative_to(path)): each.stat().st_size for each in files}

    def read_mount(self, name: str) -> FolderEntry | FolderContents:
        """Return a file with its mode, or a folder's contents; raise `OSError`."""
        path = self._resolve(name)
        if path.is_dir():
            return self.read_folder(name)
        content = self.read(name)
        return folders.file_entry("file", path.stat().st_mode & 0o777, content)

    def read_folder(self, name: str) -> FolderContents:
        """Return a folder's contents; raise `OSError`, with `EFBIG` if it is too large."""
        path = self._resolve(name)
        if path not in self._contents:
            try:
                self._contents[path] = local_folders.read_folder(path, self._folder.resolve())
            except OSError as error:
                self._contents[path] = error.with_traceback(None)  # its frames hold the files
        if isinstance(contents := self._contents[path], OSError):
            raise contents
        for entry in contents.folder.entries:
            self._check_content(f"{name}/{entry.path}", entry.content)
        return contents

    def list_image_folder(self, name: str) -> list[LocalEntry]:
        """Return the entries of a folder that is sent as an image; raise `OSError`."""
        items = list(local_folders.list_folder(self._resolve(name), self._folder.resolve()))
        entries = [each for each in items if isinstance(each, LocalEntry)]
        if skipped := join_truncated(each for each in items if isinstance(each, str)):
            top = self._folder.resolve()
            advice = f"use only files, folders and links whose target exists within {top}"
            raise OSError(EINVAL, f"{skipped} cannot be sent; {advice}")
        for entry in (e for e in entries if f"/{local_folders.WHITEOUT_PREFIX}" in f"/{e.path}"):
            raise OSError(EINVAL, f"an image cannot contain {entry.path!r}; rename that file")
        if not entries:
            raise OSError(EINVAL, "the folder is empty")
        for entry in filter(_is_lfs_pointer, entries):
            mistake = file_mistakes.describe_mistake(entry.path, entry.source.read_bytes())
            raise OSError(EINVAL, mistake)
        return entries

    def _check_content(self, name: str, content: bytes) -> None:
        path = Path(name)
        if mistake := file_mistakes.describe_mistake(str(path), content):
            self.mistakes[path] = mistake

    def _resolve(self, name: str) -> Path:
        try:
            path = (self._start / name).resolve()
        except (ValueError, RuntimeError) as error:  # a NUL character, or a symlink loop
            raise OSError(EINVAL, "invalid path") from error
        if not path.is_relative_to(self._folder.resolve()):
            raise PermissionError(EACCES, "the file is not in the folder of the manifest")
        if path in self._protected:
            raise PermissionError(
                EACCES, "it holds credentials of edgectl or Git, and is never sent"
            )
        if self._on_read is not None:
            self._on_read(path)
        return path


def _is_lfs_pointer(entry: LocalEntry) -> bool:
    is_small = S_ISREG(entry.status.st_mode) and entry.status.st_size <= LFS_POINTER_MAX_BYTES
    return is_small and file_mistakes.is_lfs_pointer(entry.source.read_bytes())
