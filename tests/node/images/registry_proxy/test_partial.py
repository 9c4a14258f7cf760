"""What is kept of layers that come slowly."""

import os
from pathlib import Path

from node.images.registry_proxy import partial
from node.images.registry_proxy.partial import CHUNK_BYTES, PartialDownload

DIGEST = "sha256:" + "a" * 64
LAYER = os.urandom(3 * CHUNK_BYTES + 10)


def kept(folder: Path) -> PartialDownload:
    """Keep a whole layer as it comes, in parts of any size."""
    found, step = PartialDownload(folder), CHUNK_BYTES // 3 + 7
    for at in range(0, len(LAYER), step):
        found.add(DIGEST, at, LAYER[at : at + step])
    return found


def read(found: PartialDownload, at: int) -> bytes:
    """What is there from a place on, without a gap."""
    content = b""
    while part := found.read(DIGEST, at + len(content)):
        content += part
    return content


def test_what_came_is_there_after_a_restart(tmp_path: Path) -> None:
    """All but the last piece, which was not whole yet."""
    kept(tmp_path)
    again = PartialDownload(tmp_path)
    assert again.has(DIGEST)
    assert len(read(again, 0)) >= 2 * CHUNK_BYTES
    assert LAYER.startswith(read(again, 0))
    assert LAYER[1000:].startswith(read(again, 1000))
    assert not again.covers(DIGEST, len(LAYER))


def test_a_piece_that_a_power_cut_damaged_is_not_there(tmp_path: Path) -> None:
    """Empty, short, or full of something else."""
    kept(tmp_path)
    first, second, *_ = sorted(tmp_path.iterdir(), key=lambda e: int(e.name[65:]))
    size = len(first.read_bytes())
    for damage in (b"", first.read_bytes()[:100], bytes(size)):
        first.write_bytes(damage)
        assert read(PartialDownload(tmp_path), 0) == b""
    begin = int(second.name[65:])
    assert LAYER[begin:].startswith(read(PartialDownload(tmp_path), begin))


def test_a_gap_is_noticed(tmp_path: Path) -> None:
    """Reading may go on elsewhere at any time."""
    found = PartialDownload(tmp_path)
    found.add(DIGEST, 0, LAYER[: CHUNK_BYTES - 1])
    found.add(DIGEST, CHUNK_BYTES, LAYER[CHUNK_BYTES : 2 * CHUNK_BYTES])
    assert found.read(DIGEST, 0) == b""
    assert found.read(DIGEST, CHUNK_BYTES) == LAYER[CHUNK_BYTES : 2 * CHUNK_BYTES]


def test_what_is_dropped_leaves_the_disk(tmp_path: Path) -> None:
    """Somebody else needs the room."""
    kept(tmp_path).drop()
    assert list(tmp_path.iterdir()) == []


def test_a_layer_whose_name_leads_elsewhere_is_not_kept(tmp_path: Path) -> None:
    """Whoever made the image wrote it."""
    folder = tmp_path / "in"
    PartialDownload(folder).add("sha256:/../../out", 0, LAYER)
    assert list(tmp_path.rglob("*-0")) == []


def test_a_full_disk_keeps_nothing(tmp_path: Path) -> None:
    """And the pull goes on: here the folder cannot be made."""
    (tmp_path / "file").touch()
    found = PartialDownload(tmp_path / "file/in")
    found.add(DIGEST, 0, LAYER)
    assert not found.has(DIGEST)


def test_images_that_nobody_waits_for_go(tmp_path: Path) -> None:
    """By their ID."""
    partial.prune(tmp_path, ())
    for name in ("a", "b"):
        folder = partial.download_folder(tmp_path, f"sha256:{name}")
        kept(folder)
    partial.prune(tmp_path, {"sha256:b"})
    assert [e.name for e in (tmp_path / partial.FOLDER).iterdir()] == ["b"]
