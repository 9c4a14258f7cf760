"""Writes a bundle into a new folder. Earlier bundles are removed only when it is complete."""

import hashlib
import os
import shutil
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec

from edge import sealing
from edge.blobs import image_index
from edge.blobs.image_index import ImageIndex
from edge.bundles import layout, media, reader
from edge.bundles.layout import BundleError, BundleIndex, Catalog, DeviceDocuments, IndexEntry
from edge.util import files

ID_BYTES = 8


class BundleWriter:
    """Adds images and devices to a bundle; see `create_bundle`."""

    def __init__(self, folder: Path, file_max_bytes: int) -> None:
        """Start a bundle in an empty folder."""
        self.folder = folder
        self.id = os.urandom(ID_BYTES).hex()
        self.catalog = Catalog(images={}, layers={})
        self._key = sealing.new_key()
        self._file_max_bytes = file_max_bytes
        self._files: list[IndexEntry] = []
        self._pack_number = 0
        self._pack_size = 0
        self._pack_checksum = hashlib.sha256()

    def add_layer(self, digest: str, pieces: Iterable[bytes]) -> None:
        """Add the encoded `Piece` records of a whole pack, without its header."""
        self.catalog.layers[digest] = tuple(map(self._append_piece, pieces))

    def add_image(self, index: ImageIndex) -> None:
        """Add an image, after its layers."""
        self.catalog.images[index.image_id] = image_index.encode_index(index)

    def add_device(self, device: str, seal_key: str, batches: Sequence[bytes]) -> None:
        """Add a device's batches of signed documents, sealed to its public key."""
        documents = DeviceDocuments(bundle=self.id, batches=tuple(batches), pack_key=self._key)
        box = layout.seal_documents(documents, seal_key)
        self._add_file(layout.device_file(device), box, layout.DEVICE_FILE_MAX_BYTES)

    def finish(self, fleet: str, site: str) -> None:
        """Flush all files to the drive, and then write the index."""
        self._finish_pack_file()
        catalog = sealing.lock(self._key, msgspec.msgpack.encode(self.catalog))
        self._add_file(layout.CATALOG_FILE, catalog, layout.CATALOG_MAX_BYTES)
        index = BundleIndex(
            format=layout.FORMAT_VERSION,
            fleet=fleet,
            site=site,
            id=self.id,
            files=tuple(self._files),
        )
        media.replace_file(self.folder, layout.INDEX_FILE, msgspec.json.encode(index))

    def _add_file(self, name: str, content: bytes, size_max: int) -> None:
        if len(content) > size_max:
            raise BundleError(f"cannot write {name}: devices read at most {size_max} bytes of it")
        media.replace_file(self.folder, name, content)
        checksum = hashlib.sha256(content).hexdigest()
        self._files.append(IndexEntry(name=name, size=len(content), sha256=checksum))

    def _append_piece(self, record: bytes) -> layout.PiecePosition:
        box = sealing.lock(self._key, record)
        if self._pack_size + len(box) > self._file_max_bytes:
            self._finish_pack_file()
        path = self.folder / layout.pack_file(self._pack_number)
        offset = self._pack_size
        with media.writing(path), path.open("ab") as file:
            file.write(box)
        self._pack_size += len(box)
        self._pack_checksum.update(box)
        return self._pack_number, offset, len(box)

    def _finish_pack_file(self) -> None:
        if not self._pack_size:
            return
        path = self.folder / layout.pack_file(self._pack_number)
        with media.writing(path), path.open("r+b") as file:
            os.fsync(file.fileno())
        checksum = self._pack_checksum.hexdigest()
        self._files.append(IndexEntry(name=path.name, size=self._pack_size, sha256=checksum))
        self._pack_number += 1
        self._pack_size = 0
        self._pack_checksum = hashlib.sha256()


@contextmanager
def create_bundle(
    root: Path, fleet: str, site: str, file_max_bytes: int = layout.FILE_MAX_BYTES
) -> Iterator[BundleWriter]:
    """Yield a writer for a new bundle in ``root``, and finish the bundle unless the block fails."""
    with media.writing(root):
        root.mkdir(exist_ok=True)
    earlier = reader.bundle_folders(root, site)
    folder = root / layout.folder_name(site, max((number for number, _ in earlier), default=0) + 1)
    with media.writing(folder):
        folder.mkdir()
        files.sync_folder(root)
    _remove_bundles((path for _, path in earlier), fleet="")
    writer = BundleWriter(folder, file_max_bytes)
    try:
        yield writer
        writer.finish(fleet, site)
    except BaseException:
        shutil.rmtree(folder, ignore_errors=True)
        raise
    _remove_bundles((path for _, path in earlier), fleet)
    with media.writing(root):
        files.sync_folder(root)


def _remove_bundles(folders: Iterable[Path], fleet: str) -> None:
    """Remove unfinished bundles and those of ``fleet``, but no link and no user's own folder."""
    for folder in folders:
        with suppress(BundleError):
            if reader.is_complete(folder):
                is_ours = reader.read_index(folder).fleet == fleet
            else:
                is_ours = all(map(layout.FILE_NAME.fullmatch, media.list_folder(folder)))
            if is_ours:
                shutil.rmtree(folder, ignore_errors=True)
