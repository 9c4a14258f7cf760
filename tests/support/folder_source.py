"""A `PackSource` that serves tars from a folder, with faults; and a registry proxy that uses it.

The folder's name is the source's name. A file named ``fault`` selects a fault, and each request
for a pack is appended to ``log`` as ``DIGEST FIRST_PIECE BYTES``.
"""

import hashlib
import io
import json
import tarfile
from contextlib import contextmanager
from pathlib import Path

from edge.blobs import deltas, image_index, packs
from edge.blobs.image_index import ImageIndex
from edge.errors import RequestError
from node.device import facts
from node.images.registry_proxy import pack_sources, server
from node.images.source_config import HubSourceConfig


def tar_of(**files: bytes) -> bytes:
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size, member.mode = len(content), 0o755
            tar.addfile(member, io.BytesIO(content))
    return archive.getvalue()


def index_of(*tars: bytes) -> ImageIndex:
    root = {"type": "layers", "diff_ids": [image_index.sha256_digest(each) for each in tars]}
    config = {"architecture": facts.architecture(), "os": "linux", "rootfs": root}
    config["config"] = {"Cmd": ["/busybox", "sleep", "60"]}
    return ImageIndex(json.dumps(config).encode(), tuple(map(len, tars)))


class FolderSource:
    def __init__(self, folder: Path) -> None:
        self.folder, self.name = folder, folder.name
        folder.mkdir(exist_ok=True)

    def add(self, *tars: bytes) -> ImageIndex:
        index = index_of(*tars)
        (self.folder / index.image_id).write_bytes(image_index.encode_index(index))
        for each in tars:
            (self.folder / f"sha256:{hashlib.sha256(each).hexdigest()}").write_bytes(each)
        return index

    def set_fault(self, fault: str) -> None:
        (self.folder / "fault").write_text(fault)

    def pop_requests(self) -> list[tuple[str, int, int]]:
        log = self.folder / "log"
        lines = [line.split() for line in log.read_text().splitlines()] if log.exists() else []
        log.write_text("")
        return [(digest, int(first), int(size)) for digest, first, size in lines]

    def fetch_index(self, image_id):
        return image_index.decode_index(self._read(image_id), image_id)

    @contextmanager
    def open_pack(self, _image_id, digest, bases, first_piece=0):
        tar, path = self._read(digest), self.folder / "fault"
        fault = path.read_text() if path.exists() else ""
        if fault == "one piece" and first_piece:
            raise RequestError(404, "not-found", "the source is gone")
        if fault == "wrong":
            tar = tar[:600] + bytes([tar[600] ^ 1]) + tar[601:]
        known = {e: io.BytesIO(self._read(e)) for e in bases if (self.folder / e).exists()}
        whole = packs.pack_whole(deltas.file_reader(io.BytesIO(tar)), len(tar), 1)
        header, *pieces = deltas.pack_delta(io.BytesIO(tar), known) if known else whole
        last = first_piece + 1 if fault in {"one piece", "breaks"} else None
        pack = b"".join((header, *pieces[first_piece:last]))
        with (self.folder / "log").open("a") as log:
            print(digest, first_piece, len(pack), file=log)
        yield io.BytesIO(pack)

    def close(self) -> None:
        pass

    def _read(self, name: str) -> bytes:
        if not (self.folder / name).exists():
            raise RequestError(404, "not-found", f"{name} is not here")
        return (self.folder / name).read_bytes()


def _open_source(source):
    return FolderSource(Path(source.ca if isinstance(source, HubSourceConfig) else source.folder))


if __name__ == "__main__":
    pack_sources.open_source = _open_source
    server.main()
