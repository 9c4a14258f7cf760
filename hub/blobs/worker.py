"""The blob worker: the child process that verifies uploads and makes deltas.

It reads jobs from stdin, writes results to stdout, and exits when stdin closes. Uploads and deltas
each have one thread for small jobs and one for large jobs. So a small job never waits for a large
one, and all requests of one upload run in order.
"""

import errno
import os
import shutil
import sys
import tempfile
import threading
import traceback
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import assert_never

import msgspec

from edge.api.blobs import UploadStatus
from edge.blobs import deltas
from edge.errors import RequestError, StoreError, WireError
from edge.util import decoding, files
from edge.util.units import MIB
from hub.blobs import jobs, pack_files, scrub, uploads
from hub.blobs.jobs import (
    Job,
    JobRequest,
    JobResult,
    MakeDelta,
    StoreIndex,
    StorePieces,
    VerifyFile,
)
from hub.blobs.store import BlobStore, hub_full_error

SMALL_JOB_BYTES = 32 * MIB
SWITCH_INTERVAL = 0.0005
"""Seconds that a thread may keep the GIL. By default, parsing a large tar stalls the others."""


def make_delta(store: BlobStore, job: MakeDelta) -> UploadStatus:
    """Cache a delta, and evict older ones if the store is then over its limit."""
    files.make_folder(store.temporary_folder)
    with pack_files.BlobReaders(store) as readers:
        blob = deltas.open_ranges(*readers.open(job.digest))
        bases = {each: deltas.open_ranges(*readers.open(each)) for each in job.bases}
        folder = readers.enter_context(tempfile.TemporaryDirectory(dir=store.temporary_folder))
        with Path(folder, "delta").open("wb") as file:
            for record in deltas.pack_delta(blob, bases):
                if len(record) > store.spare_disk_bytes():
                    store.make_room(len(record))
                file.write(record)
            file.flush()
            os.fsync(file.fileno())
        store.make_room(0)
        path = store.delta_path(job.digest, job.bases)
        files.make_folder(path.parent)
        Path(folder, "delta").replace(path)
    return UploadStatus(stored=True)


def run_job(store: BlobStore, job: Job) -> UploadStatus:
    """Run a job; raise `RequestError` if it fails."""
    try:
        match job:
            case StorePieces():
                return uploads.store_pieces(store, job)
            case StoreIndex():
                return uploads.store_index(store, job)
            case MakeDelta():
                return make_delta(store, job)
            case VerifyFile():
                return UploadStatus(stored=not scrub.remove_if_damaged(store, job.digest))
            case _:
                assert_never(job)
    except WireError as error:
        raise RequestError(400, "invalid-pack", str(error)) from error
    except (OSError, StoreError) as error:
        if getattr(error.__cause__ or error, "errno", 0) in {errno.ENOSPC, errno.EDQUOT}:
            raise hub_full_error("the hub's disk is full; free some space there") from error
        raise RequestError(503, "not-stored", f"cannot use {store.folder}: {error}") from error


def choose_queue(store: BlobStore, job: Job) -> tuple[bool, bool] | None:
    """Return whether a job is a delta, and whether it is large. Verifying has its own queue."""
    if isinstance(job, VerifyFile):
        return None
    if isinstance(job, MakeDelta):
        blobs = filter(None, map(store.find_blob, (job.digest, *job.bases)))
        return True, sum(each.size for each in blobs) > SMALL_JOB_BYTES
    return False, isinstance(job, StorePieces) and job.size > SMALL_JOB_BYTES


def main() -> None:
    """Run jobs until the hub closes stdin."""
    sys.setswitchinterval(SWITCH_INTERVAL)
    queues = defaultdict[object, ThreadPoolExecutor](partial(ThreadPoolExecutor, 1))
    stdin = sys.stdin.buffer
    output_lock = threading.Lock()
    with suppress(KeyboardInterrupt, *decoding.DECODE_ERRORS):  # the hub is exiting
        while prefix := stdin.read(jobs.LENGTH.size):
            request = msgspec.msgpack.decode(stdin.read(int.from_bytes(prefix)), type=JobRequest)
            if not queues:
                shutil.rmtree(request.store.temporary_folder, ignore_errors=True)
            queues[choose_queue(request.store, request.job)].submit(_answer, request, output_lock)
    os._exit(0)  # without waiting for jobs; they are as safe to interrupt as in a power cut


def _answer(request: JobRequest, output_lock: threading.Lock) -> None:
    try:
        result = JobResult(request.number, run_job(request.store, request.job))
    except RequestError as error:
        result = JobResult(request.number, error=(error.status, error.reason, str(error)))
    except Exception:  # noqa: BLE001 - the process's main loop
        traceback.print_exc()
        result = JobResult(request.number, error=(500, "defect", "internal error; see its log"))
    with output_lock:
        sys.stdout.buffer.write(jobs.encode_message(result))
        sys.stdout.buffer.flush()


if __name__ == "__main__":
    main()
