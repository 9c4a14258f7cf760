"""An image index is accepted only for the image ID that it was requested by."""

import json

import pytest

from edge.blobs import image_index
from edge.blobs.image_index import ImageIndex
from edge.errors import WireError

DIFF_ID = "sha256:" + "a" * 64
INDEX = ImageIndex(json.dumps({"rootfs": {"diff_ids": [DIFF_ID]}}).encode(), (1024,))


def test_index_round_trips():
    assert image_index.decode_index(image_index.encode_index(INDEX), INDEX.image_id) == INDEX


def test_plain_manifest_never_changes():
    """Its digest is in signed deployments."""
    assert INDEX.plain_manifest.decode() == (
        '{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json",'
        '"config":{"mediaType":"application/vnd.oci.image.config.v1+json",'
        f'"digest":"{INDEX.image_id}","size":{len(INDEX.config)}}},'
        '"layers":[{"mediaType":"application/vnd.oci.image.layer.v1.tar",'
        f'"digest":"{DIFF_ID}","size":1024}}]}}'
    )


def test_index_of_another_image_is_refused():
    with pytest.raises(WireError):
        image_index.decode_index(image_index.encode_index(INDEX), DIFF_ID)


@pytest.mark.parametrize(
    "index",
    [
        ImageIndex(INDEX.config, ()),
        ImageIndex(INDEX.config, (-1,)),
        ImageIndex(b"not json", ()),
        ImageIndex(b'{"rootfs":{"diff_ids":["sha256:../../etc"]}}', (1,)),
    ],
)
def test_malformed_index_is_refused(index):
    with pytest.raises(WireError):
        image_index.decode_index(image_index.encode_index(index), index.image_id)
