"""The copy of a bundle that `edge-node import` leaves for the daemon.

The daemon's sandbox hides home folders and /tmp, and a drive may be unplugged. So the bundle is
copied to ``bundle/ATTEMPT/`` in the state folder, and ``bundle/import.json``, written last, points
to it. If the images do not fit, only the devices' documents are copied.
"""

import os
import shutil
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from edge.bundles import layout, reader
from edge.bundles.layout import IndexEntry
from edge.bundles.reader import OfflineBundle
from edge.errors import StoreError
from edge.placement.disk_space import DISK_RESERVE, IMAGE_UNPACK_SIZE_FACTOR
from edge.util import files
from node.bundles.context import STAGING_FOLDER
from node.bundles.messages import Offer
from node.device.state_files import StateFile, StateFolder
from node.encryption import folders

APPLIED_FILE = "applied"
REPORTS_FOLDER = "bundle-reports"
"""The folder, within the runtime folder, in which the daemon collects the signed reports."""


class ImportRecord(Struct, frozen=True, kw_only=True):
    """Describes the bundle that was last imported on this device."""

    bundle: str
    attempt: str
    """A random ID for each import, and the name of the copy's folder."""
    devices: tuple[str, ...]
    images: frozenset[str]
    """The keys (`edge.model.image_keys`) of the bundle's images."""
    pack_key: bytes
    drive: str = ""
    """The bundle's folder on the drive, if its images were not copied."""

    @property
    def offer(self) -> Offer:
        """Return the gossip entry that announces this import."""
        return Offer(self.bundle, self.attempt)


RECORD_FILE = StateFile("import.json", ImportRecord, on_damage="ignore")


class Staging(Struct, frozen=True):
    """Reads and writes the bundle folder of a device."""

    state: Path

    @property
    def folder(self) -> Path:
        """Return the folder that has the record and the copy."""
        return folders.private_folder(self.state) / STAGING_FOLDER

    def read_record(self) -> ImportRecord | None:
        """Return the last import, or None if there is none or its record is damaged."""
        return StateFolder(self.folder).load(RECORD_FILE)

    def has_copy(self, record: ImportRecord) -> bool:
        """Return whether an import's files are still kept."""
        return (self.folder / record.attempt).is_dir()

    def has_room_for(self, bundle: OfflineBundle) -> bool:
        """Return whether a copy would leave room to unpack the bundle's images."""
        needed = bundle.index.size * (1 + IMAGE_UNPACK_SIZE_FACTOR) + DISK_RESERVE
        return shutil.disk_usage(self.state).free >= needed

    def stage(self, bundle: OfflineBundle, record: ImportRecord) -> None:
        """Verify and copy a bundle. The earlier import is replaced only when that has succeeded."""
        try:
            files.make_folder(self.folder)
            with files.lock_folder(self.folder, wait=False):
                self._remove_other_copies()
                try:
                    self._copy(bundle, record)
                    StateFolder(self.folder).save(RECORD_FILE, record)
                finally:
                    self._remove_other_copies()
        except BlockingIOError as error:
            raise StoreError("another import is copying a bundle; wait for it to end") from error
        except OSError as error:
            why = files.describe_write_error(error)
            raise StoreError(f"cannot copy the bundle to {self.folder}: {why}") from error

    def remove_interrupted_copies(self) -> None:
        """Remove what a power cut left of an import."""
        with suppress(OSError), files.lock_folder(self.folder, wait=False):
            self._remove_other_copies()

    def remove_copy(self, record: ImportRecord) -> None:
        """Remove an import's files. The rename keeps a power cut from leaving half of them."""
        removed = self.folder / f"{record.attempt}.removed"
        with suppress(OSError):
            (self.folder / record.attempt).rename(removed)
        shutil.rmtree(removed, ignore_errors=True)

    def remove_all(self, record: ImportRecord | None) -> None:
        """Remove the whole folder, unless an import has replaced ``record`` or is running."""
        with suppress(OSError), files.lock_folder(self.folder, wait=False):
            if self.read_record() == record:
                shutil.rmtree(self.folder)

    def read_device_file(self, record: ImportRecord, device: str, offset: int, size: int) -> bytes:
        """Return part of a device's sealed documents; b"" if there are none."""
        path = self.folder / record.attempt / layout.device_file(device)
        with suppress(OSError), path.open("rb") as file:
            return os.pread(file.fileno(), size, offset)
        return b""

    def read_applied(self) -> str:
        """Return the ID of the bundle whose documents this device last accepted, or ""."""
        with suppress(StoreError):
            content = files.read(self.folder / APPLIED_FILE, at_most=63) or b""
            return content.decode("ascii", "ignore")
        return ""

    def write_applied(self, bundle: str) -> None:
        """Record that this device has accepted a bundle's documents."""
        files.write(self.folder / APPLIED_FILE, bundle.encode())

    def _copy(self, bundle: OfflineBundle, record: ImportRecord) -> None:
        target = self.folder / record.attempt
        files.make_folder(target)
        for entry in bundle.index.files:
            is_wanted = not record.drive or entry.name.endswith(layout.SEALED_SUFFIX)
            _copy_file(bundle, entry, target / entry.name if is_wanted else None)
        files.sync_folder(target)

    def _remove_other_copies(self) -> None:
        record = self.read_record()
        for path in self.folder.iterdir():
            if path.is_dir() and (record is None or path.name != record.attempt):
                shutil.rmtree(path, ignore_errors=True)


def _copy_file(bundle: OfflineBundle, entry: IndexEntry, target: Path | None) -> None:
    """Verify a file of a bundle while copying it; without a ``target``, only verify it."""
    with (target or Path(os.devnull)).open("wb") as file:
        file.writelines(reader.read_chunks(bundle.folder, entry))
        if target is not None:
            file.flush()
            os.fsync(file.fileno())
