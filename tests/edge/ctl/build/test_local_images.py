"""Reading the archives that Docker and Podman export."""

import gzip
import io
import json
import tarfile

import pytest

from edge.blobs import packs
from edge.blobs.image_index import ImageIndex, sha256_digest
from edge.ctl.build import local_images
from edge.ctl.build.local_images import LocalImage, ScratchFile
from edge.errors import ImageError

LAYER = b"layer" * 500
DIGEST = sha256_digest(LAYER)
CONFIG = json.dumps({"rootfs": {"diff_ids": [DIGEST, DIGEST]}}).encode()


def archive(blob, layers=("blobs/a", "b/layer.tar")):
    """Return an archive whose second layer is a link to the first, as before Docker 25."""
    scratch = ScratchFile()
    listing = json.dumps([{"Config": "c.json", "Layers": layers}]).encode()
    with tarfile.open(fileobj=scratch.file, mode="w") as tar:
        for name, data in {"blobs/a": blob, "c.json": CONFIG, "manifest.json": listing}.items():
            member = tarfile.TarInfo(name)
            member.size = len(data)
            tar.addfile(member, io.BytesIO(data))
        link = tarfile.TarInfo("b/layer.tar")
        link.type, link.linkname = tarfile.SYMTYPE, "../blobs/a"
        tar.addfile(link)
    return scratch


@pytest.mark.parametrize(
    "blob", [LAYER, gzip.compress(LAYER), packs.compress(LAYER, 1)], ids=["plain", "gzip", "zstd"]
)
def test_layers_are_read_uncompressed(blob):
    image = local_images.from_archive(archive(blob))
    assert image.index == ImageIndex(CONFIG, (len(LAYER), len(LAYER)))
    assert image.open_layer(DIGEST).read() == LAYER


@pytest.mark.parametrize(
    "arguments",
    [(b"other",), (gzip.compress(LAYER)[:20],), (LAYER, ["blobs/a"]), (LAYER, ["a", "b"])],
    ids=["other content", "truncated", "too few layers", "missing member"],
)
def test_an_archive_that_contradicts_the_configuration_is_refused(arguments):
    with pytest.raises(ImageError):
        local_images.from_archive(archive(*arguments)).open_layer(DIGEST)


def test_an_unreadable_store_falls_back_to_the_archive():
    exported = local_images.from_archive(archive(LAYER))
    image = LocalImage(exported.index, {DIGEST: lambda *_: b""}, lambda: exported)
    assert image.open_layer(DIGEST).read() == LAYER
