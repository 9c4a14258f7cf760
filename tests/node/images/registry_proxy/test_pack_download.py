"""Downloads of a layer as a pack."""

import os
from threading import Lock

import pytest

from edge.blobs.image_index import Layer, sha256_digest
from edge.blobs.packs import PIECE_BYTES
from node.images.registry_proxy.pack_download import PackDownload
from tests.support.folder_source import FolderSource, tar_of


@pytest.mark.parametrize("is_uplink", [True, False])
def test_layer_is_complete_when_podman_requests_it_again(tmp_path, is_uplink):
    source, tar = FolderSource(tmp_path / "source"), tar_of(data=os.urandom(PIECE_BYTES))
    download = PackDownload(
        source=source,
        is_uplink=is_uplink,
        image_id=source.add(tar).image_id,
        layer=Layer(sha256_digest(tar), len(tar)),
        bases={},
        folder=tmp_path / "pieces",
        memory_lock=Lock(),
        clock=lambda: 0.0,
        sleep=lambda _: None,
        has_room=lambda: True,
        on_bytes=lambda: None,
    )
    assert len(next(download.read())) == PIECE_BYTES  # then Podman's connection breaks
    assert b"".join(download.read()) == tar
    assert [first for _, first, _ in source.pop_requests()] == [0, 1 if is_uplink else 0]
    assert b"".join(download.read()) == tar
