"""Which layers are here, by Podman's own files."""

from pathlib import Path

from node.images import podman_store

LISTED = b"""[
 {"id":"a","diff-digest":"sha256:plain","compressed-diff-digest":"sha256:packed"},
 {"id":"b","names":["container"]}
]"""


def test_layers_are_known_packed_and_unpacked(tmp_path: Path) -> None:
    """A container's own layer has no digest."""
    (tmp_path / "overlay-layers").mkdir()
    (tmp_path / "overlay-layers/layers.json").write_bytes(LISTED)
    assert podman_store.layer_digests(tmp_path) == {"sha256:plain", "sha256:packed"}


def test_what_cannot_be_read_is_not_here(tmp_path: Path) -> None:
    """After a power cut, or with a Podman elsewhere."""
    assert podman_store.layer_digests(tmp_path) == set()
    (tmp_path / "vfs-layers").mkdir()
    (tmp_path / "vfs-layers/layers.json").write_bytes(b"[{")
    assert podman_store.layer_digests(tmp_path) == set()
