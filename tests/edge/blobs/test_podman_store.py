"""The layer list in Podman's storage folder."""

from pathlib import Path

from edge.blobs import podman_store

LISTED = b"""[
 {"id":"a","diff-digest":"sha256:plain","compressed-diff-digest":"sha256:packed"},
 {"id":"b","names":["container"]}
]"""


def test_lists_compressed_and_uncompressed_digests(tmp_path: Path) -> None:
    """A container's own layer has no digest."""
    (tmp_path / "overlay-layers").mkdir()
    (tmp_path / "overlay-layers/layers.json").write_bytes(LISTED)
    assert podman_store.layer_digests(tmp_path) == {"sha256:plain", "sha256:packed"}


def test_unreadable_store_has_no_layers(tmp_path: Path) -> None:
    assert podman_store.layer_digests(tmp_path) == set()
    (tmp_path / "vfs-layers").mkdir()
    (tmp_path / "vfs-layers/layers.json").write_bytes(b"[{")
    assert podman_store.layer_digests(tmp_path) == set()
