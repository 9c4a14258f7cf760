"""The daemon's JSON state files. A module declares a `StateFile`, and a `StateFolder` stores it."""

from contextlib import suppress
from pathlib import Path
from typing import Generic, Literal, TypeVar

import msgspec

from edge.errors import StoreError
from edge.util import decoding, files
from edge.util.units import MIB
from node.device import checksum
from node.device.older_releases import state_split

T = TypeVar("T")

DAMAGED_FOLDER = "damaged"
SPLIT_PREFIX = "numbered-"


class StateFile(msgspec.Struct, Generic[T], frozen=True):
    """The name, type and size limit of a state file."""

    name: str
    shape: type[T]
    on_damage: Literal["raise", "set-aside", "ignore"]
    """An unreadable file raises `StoreError`, or counts as missing. If it is set aside, it moves to
    ``damaged/`` and is listed in `StateFolder.damaged`."""
    max_bytes: int = MIB
    order: Literal["deterministic"] | None = None
    """Whether dictionaries and sets are sorted."""
    is_split: bool = False
    """Whether release 0.3.0 validates replica IDs in this file (`state_split`)."""

    def encode(self, value: T) -> bytes:
        return msgspec.json.encode(value, order=self.order)

    @property
    def second_file(self) -> "StateFile[list[state_split.Entry]]":
        """Return the file for the entries that release 0.3.0 cannot read."""
        name = SPLIT_PREFIX + self.name
        return StateFile(name, list[state_split.Entry], self.on_damage, self.max_bytes)


class StateFolder:
    """A folder on disk. Writes are durable, have a checksum, and raise `StoreError` on failure."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.damaged: list[str] = []
        """The names of the files that were set aside, for the event log."""
        self._saved: dict[str, bytes] = {}

    def load(self, file: StateFile[T]) -> T | None:
        """Return a file's value, or None if it is missing."""
        path = self.path / file.name
        self._saved.pop(file.name, None)
        try:
            if content := self._read(file.name, file.max_bytes):
                problem = f"cannot use {path}"
                if file.is_split and (entries := self.load(file.second_file)):
                    root = decoding.decode(content, object, problem, raises=StoreError)
                    content = state_split.merge_entries(root, entries)
                return decoding.decode(content, file.shape, problem, raises=StoreError)
        except StoreError:
            if file.on_damage == "raise":
                raise
            if file.on_damage == "set-aside":
                self.set_aside(path)
        return None

    def save(self, file: StateFile[T], value: T | None) -> None:
        """Replace a file, or with None remove it."""
        self._saved.pop(file.name, None)
        if value is None:
            self._remove(file.name)
            self._split_off(file, b"")
        else:
            self._write(file.name, self._split_off(file, file.encode(value)))

    def save_if_changed(self, file: StateFile[T], value: T) -> None:
        """Replace a file unless it has this value, which spares flash and works on a full disk."""
        content = self._split_off(file, file.encode(value))
        if file.name not in self._saved:
            with suppress(StoreError):
                self._saved[file.name] = self._read(file.name, file.max_bytes) or b""
        if content != self._saved.get(file.name):
            self._write(file.name, content)
            self._saved[file.name] = content

    def exists(self, name: str) -> bool:
        return (self.path / name).exists()

    def set_aside(self, path: Path) -> None:
        """Move a damaged file to ``damaged/`` for later inspection."""
        self.damaged.append(path.name)
        aside = self.path / DAMAGED_FOLDER
        with suppress(OSError):  # a full disk must not keep the device from starting
            aside.mkdir(mode=files.PRIVATE_FOLDER_MODE, exist_ok=True)
            path.replace(aside / path.name)

    def _split_off(self, file: StateFile[T], content: bytes) -> bytes:
        """Save the entries that belong in a file's `StateFile.second_file`; return the rest."""
        if not file.is_split:
            return content
        content, entries = state_split.split_entries(content)
        if entries:
            self.save_if_changed(file.second_file, entries)
        elif self.exists(SPLIT_PREFIX + file.name):
            self.save(file.second_file, None)
        return content

    def _read(self, name: str, max_bytes: int) -> bytes | None:
        return checksum.read_and_verify(self.path / name, at_most=max_bytes)

    def _write(self, name: str, content: bytes) -> None:
        checksum.write(self.path / name, content)

    def _remove(self, name: str) -> None:
        files.remove(self.path / name)


class RunFolder(StateFolder):
    """A folder on a tmpfs. Its files last until the next boot, and need no fsync or checksum."""

    def _read(self, name: str, max_bytes: int) -> bytes | None:
        return files.read(self.path / name, at_most=max_bytes)

    def _write(self, name: str, content: bytes) -> None:
        files.write_without_fsync(f"{self.path}/{name}", content)
