"""The subprocess that runs one `DownloadJob`, and exits."""

import fcntl
import os
import shutil
import sys
import time
from collections.abc import Iterable
from contextlib import closing, suppress
from pathlib import Path
from threading import Lock

import msgspec
from msgspec.structs import replace

from edge.blobs import packs
from edge.blobs.image_index import Layer
from edge.blobs.packs import PIECE_BYTES, InvalidPackError, TruncatedPackError
from edge.blobs.source import PackSource
from edge.blobs.stored_layers import StoredFile
from edge.errors import EdgeError, RequestError, StoreError, TemporaryError, WireError
from edge.util import files, text_utils
from edge.util.units import format_size
from node.images.registry_proxy import pack_sources
from node.images.registry_proxy.pack_download import PackDownload, is_intact
from node.images.source_config import HubSourceConfig
from node.upgrade.download_job import DownloadJob

LINE_MAX_CHARACTERS = 900


def download(job: DownloadJob) -> None:
    """Store each missing blob, from the running release or the first source that works."""
    folder = Path(next(iter(job.blobs))).parent
    files.make_folder(folder)
    fcntl.flock(os.open(folder, os.O_RDONLY), fcntl.LOCK_EX)  # a killed daemon's child may remain
    missing = {Path(name): e for name, e in job.blobs.items() if not _is_stored(Path(name), e)}
    for path in missing:
        path.unlink(missing_ok=True)
        path.with_suffix(".new").unlink(missing_ok=True)
    needed = job.reserve + sum(each.size for each in missing.values())
    if missing and (free := shutil.disk_usage(folder).free) < needed:
        sizes = f"{format_size(needed)} of disk space, but {format_size(free)} are"
        raise StoreError(f"it needs {sizes} free in {folder}; remove unused images or volumes")
    for path, blob in list(missing.items()):
        if copy := job.bases.get(blob.digest) or job.copies.get(blob.digest):
            parts = (copy.read(at, PIECE_BYTES) for at in range(0, copy.size, PIECE_BYTES))
            with suppress(StoreError, InvalidPackError):
                _store(path, packs.verify(parts, blob.digest, blob.size))
                del missing[path]
    if not missing:
        return
    problems = []
    for config in job.sources:
        is_uplink = isinstance(config, HubSourceConfig)
        bases = _intact_bases(job) if is_uplink else {}
        with closing(pack_sources.open_source(config)) as source:
            try:
                for path in list(missing):
                    _download_blob(replace(job, bases=bases), source, path, is_uplink=is_uplink)
                    del missing[path]
                return
            except EdgeError as error:
                problems.append(f"{source.name}: {error}")
    raise TemporaryError("; ".join(problems) or "this device knows no hub")


def check(job: DownloadJob) -> None:
    """Download a release's index from the hub."""
    if not job.sources:
        raise TemporaryError("this device knows no hub")
    with closing(pack_sources.open_source(job.sources[0])) as source:
        try:
            source.fetch_index(job.image_id)
        except RequestError as error:
            if error.reason != "not-found":  # the login worked, and the device is not at fault
                raise


def _download_blob(job: DownloadJob, source: PackSource, path: Path, *, is_uplink: bool) -> None:
    """Download one blob. After wrong data, try without saved pieces, and then without bases."""
    blob = job.blobs[str(path)]
    bases = job.bases
    pieces = path.with_suffix(".pieces")
    room = job.reserve + PIECE_BYTES + sum(each.size for each in job.blobs.values())
    while True:
        attempt = PackDownload(
            source=source,
            is_uplink=is_uplink,
            image_id=job.image_id,
            layer=blob,
            bases=bases,
            folder=pieces,
            memory_lock=Lock(),
            clock=time.monotonic,  # noqa: TID251 - the stall timeout
            sleep=time.sleep,  # noqa: TID251 - the backoff
            has_room=lambda: shutil.disk_usage(path.parent).free >= room,
            on_bytes=lambda: None,
        )
        try:
            _store(path, attempt.read())
        except TruncatedPackError:
            raise
        except (WireError, StoreError) as error:
            if pieces.exists():
                shutil.rmtree(pieces)
            if not attempt.has_used_saved_pieces:
                _print("refused", f"refused data from {source.name}: {error}")
                if not attempt.used_bases:
                    raise
                bases = {}
        else:
            shutil.rmtree(pieces, ignore_errors=True)
            return


def _is_stored(path: Path, blob: Layer) -> bool:
    return path.exists() and is_intact(StoredFile(str(path), path.stat().st_size), blob.digest)


def _intact_bases(job: DownloadJob) -> dict[str, StoredFile]:
    bases = {digest: each for digest, each in job.bases.items() if is_intact(each, digest)}
    for digest in job.bases.keys() - bases.keys():
        _print("damaged", f"{job.bases[digest].path} is corrupt; downloading without a delta")
    return bases


def _store(path: Path, parts: Iterable[bytes]) -> None:
    """Write a file, which gets its name only when it is complete and on the disk."""
    with files.replacing(path, path.with_suffix(".new")) as temporary, temporary.open("wb") as file:
        file.writelines(parts)


def _print(kind: str, text: str) -> None:
    line = text_utils.replace_unprintable(text[:LINE_MAX_CHARACTERS])
    with suppress(BrokenPipeError):  # the daemon was killed
        os.write(sys.stdout.fileno(), f"{kind} {line}\n".encode())


def main() -> None:
    """Run the job on standard input."""
    job = msgspec.json.decode(sys.stdin.buffer.read(), type=DownloadJob)
    try:
        if job.blobs:
            download(job)
        else:
            check(job)
    except (EdgeError, OSError) as error:
        _print("error", str(error))
        sys.exit(1)


if __name__ == "__main__":
    main()
