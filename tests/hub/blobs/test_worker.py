"""The worker's jobs, run in this process: the store's limits and the choice of queue."""

import io
import os

import pytest

from edge.blobs import deltas, packs
from edge.blobs.image_index import sha256_digest
from edge.errors import RequestError
from hub.blobs import store as blob_store
from hub.blobs import worker
from hub.blobs.jobs import MakeDelta, StorePieces
from hub.blobs.store import BlobStore
from tests.support.blob_hub import noise

SIZE = 10_000


def upload_job(blob, size=None):
    pack = b"".join(packs.pack_whole(deltas.file_reader(io.BytesIO(blob)), len(blob), 1))
    digest = sha256_digest(blob)
    return StorePieces(digest=digest, size=size or len(blob), scope="", first_piece=0, pack=pack)


def upload(store, seed):
    job = upload_job(noise(seed, SIZE))
    assert worker.run_job(store, job).stored
    return job.digest


def test_old_deltas_are_evicted_before_an_upload_is_refused(tmp_path):
    store = BlobStore(str(tmp_path / "blobs"), max_bytes=int(4.5 * SIZE))
    first, second = upload(store, 1), upload(store, 2)
    worker.run_job(store, MakeDelta(digest=first, bases=(second,)))
    worker.run_job(store, MakeDelta(digest=second, bases=(first,)))
    os.utime(store.delta_path(second, (first,)), (0, 0))
    upload(store, 3)
    assert store.delta_paths(first)
    assert not store.delta_paths(second)
    upload(store, 4)
    with pytest.raises(RequestError) as caught:
        upload(store, 5)
    assert caught.value.reason == "hub-full"
    assert store.find_blob(first)
    assert store.used_bytes() <= store.max_bytes


def test_an_upload_is_refused_if_it_would_use_the_disk_reserve(tmp_path, monkeypatch):
    store = BlobStore(str(tmp_path / "blobs"))
    monkeypatch.setattr(blob_store, "DISK_RESERVE_BYTES", 1 << 60)
    with pytest.raises(RequestError) as caught:
        upload(store, 1)
    assert caught.value.reason == "hub-full"
    assert not store.used_bytes()


def test_a_small_upload_shares_no_queue_with_large_uploads_or_deltas(tmp_path):
    store = BlobStore(str(tmp_path / "blobs"))
    delta = MakeDelta(digest=upload(store, 1), bases=(upload(store, 2),))
    jobs = (upload_job(b"", 5 << 20), upload_job(b"", 200 << 20), delta)
    assert len({worker.choose_queue(store, each) for each in jobs}) == len(jobs)
