"""An image counts as forged only if Podman's records prove it."""

import base64
import json

import pytest

from edge.blobs import image_index, stored_layers

FIRST, SECOND, OTHER = (f"sha256:{each * 64}" for each in "abc")
CONFIG = json.dumps({"rootfs": {"diff_ids": [FIRST, SECOND]}}).encode()
IMAGE_ID = image_index.sha256_digest(CONFIG)


def write_store(store, diff_ids):
    """Store the image with these layers; "" is a layer pulled as zstd:chunked."""
    folder = store / "overlay-images" / IMAGE_ID[7:]
    folder.mkdir(parents=True)
    (folder / f"={base64.b64encode(IMAGE_ID.encode()).decode()}").write_bytes(CONFIG)
    image = {"id": IMAGE_ID[7:], "layer": "x" * len(diff_ids)}
    (folder.parent / "images.json").write_text(json.dumps([image]))
    layers = [
        {"id": "x" * (number + 1), "parent": "x" * number, "diff-digest": each}
        for number, each in enumerate(diff_ids)
    ]
    (store / "overlay-layers").mkdir()
    (store / "overlay-layers/layers.json").write_text(json.dumps(layers))


@pytest.mark.parametrize(
    ("diff_ids", "is_wrong"),
    [
        ([FIRST, SECOND], False),
        (["", SECOND], False),
        ([FIRST, OTHER], True),
        (["", OTHER], True),
        ([SECOND, FIRST], True),
        ([FIRST], True),
        ([FIRST, SECOND, ""], True),
        ([], True),
    ],
)
def test_layers_are_compared_with_the_configuration(tmp_path, diff_ids, is_wrong):
    write_store(tmp_path, diff_ids)
    assert stored_layers.has_wrong_layers(tmp_path, IMAGE_ID) is is_wrong


def test_unreadable_store_proves_nothing(tmp_path):
    assert not stored_layers.has_wrong_layers(tmp_path, IMAGE_ID)
    write_store(tmp_path, [FIRST, OTHER])
    (tmp_path / "overlay-layers/layers.json").write_text("another format")
    assert not stored_layers.has_wrong_layers(tmp_path, IMAGE_ID)
