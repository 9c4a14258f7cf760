"""Saved chunks of slow layer downloads."""

import os
from pathlib import Path

from node.images.registry_proxy import partial
from node.images.registry_proxy.partial import CHUNK_BYTES, PartialDownload

DIGEST = "sha256:" + "a" * 64
LAYER = os.urandom(3 * CHUNK_BYTES + 10)


def saved_layer(folder: Path) -> PartialDownload:
    download, step = PartialDownload(folder), CHUNK_BYTES // 3 + 7
    for at in range(0, len(LAYER), step):
        download.buffer_received_data(DIGEST, at, LAYER[at : at + step])
    return download


def read(download: PartialDownload, at: int) -> bytes:
    """Return the contiguous saved bytes from an offset."""
    content = b""
    while part := download.read(DIGEST, at + len(content)):
        content += part
    return content


def test_complete_chunks_survive_a_restart(tmp_path: Path) -> None:
    saved_layer(tmp_path)
    again = PartialDownload(tmp_path)
    assert again.has_chunks_of_layer(DIGEST)
    assert len(read(again, 0)) >= 2 * CHUNK_BYTES
    assert LAYER.startswith(read(again, 0))
    assert LAYER[1000:].startswith(read(again, 1000))
    assert not again.has_byte_at_offset(DIGEST, len(LAYER))


def test_torn_chunk_is_ignored(tmp_path: Path) -> None:
    saved_layer(tmp_path)
    first, second, *_ = sorted(tmp_path.iterdir(), key=lambda e: int(e.name[65:]))
    size = len(first.read_bytes())
    for damage in (b"", first.read_bytes()[:100], bytes(size)):
        first.write_bytes(damage)
        assert read(PartialDownload(tmp_path), 0) == b""
    begin = int(second.name[65:])
    assert LAYER[begin:].startswith(read(PartialDownload(tmp_path), begin))


def test_gap_discards_the_incomplete_chunk(tmp_path: Path) -> None:
    download = PartialDownload(tmp_path)
    download.buffer_received_data(DIGEST, 0, LAYER[: CHUNK_BYTES - 1])
    download.buffer_received_data(DIGEST, CHUNK_BYTES, LAYER[CHUNK_BYTES : 2 * CHUNK_BYTES])
    assert download.read(DIGEST, 0) == b""
    assert download.read(DIGEST, CHUNK_BYTES) == LAYER[CHUNK_BYTES : 2 * CHUNK_BYTES]


def test_drop_deletes_the_chunks(tmp_path: Path) -> None:
    saved_layer(tmp_path).delete_chunks()
    assert list(tmp_path.iterdir()) == []


def test_digest_cannot_escape_the_folder(tmp_path: Path) -> None:
    folder = tmp_path / "in"
    PartialDownload(folder).buffer_received_data("sha256:/../../out", 0, LAYER)
    assert list(tmp_path.rglob("*-0")) == []


def test_failed_write_saves_nothing(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    download = PartialDownload(tmp_path / "file/in")
    download.buffer_received_data(DIGEST, 0, LAYER)
    assert not download.has_chunks_of_layer(DIGEST)


def test_prune_removes_unneeded_images(tmp_path: Path) -> None:
    partial.prune_partial_downloads(tmp_path, ())
    for name in ("a", "b"):
        folder = partial.download_folder(tmp_path, f"sha256:{name}")
        saved_layer(folder)
    partial.prune_partial_downloads(tmp_path, {"sha256:b"})
    assert [e.name for e in (tmp_path / partial.PARTIAL_LAYERS_DIR).iterdir()] == ["b"]
