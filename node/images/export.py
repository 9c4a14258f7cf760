"""A subprocess that writes an image's index, or the pack of one of its layers, to stdout."""

import sys
from collections.abc import Iterator
from pathlib import Path

from edge.blobs import image_index, packs, stored_layers
from edge.errors import EdgeError, StoreError
from node.containers.layer_store import LayerStore
from node.containers.podman_api import PodmanApi

COMPRESSION_LEVEL = 3  # the bytes cross the uplink, but a small device compresses them


def export(store: LayerStore, image_id: str, digest: str) -> Iterator[bytes]:
    """Yield the pack of the layer ``digest``, or the index if that is ""."""
    index = stored_layers.read_index(store.folder, image_id)
    if index is None:
        raise StoreError("this device does not have the image")
    if not digest:
        yield image_index.encode_index(index)
        return
    if digest not in image_index.diff_ids(index.config):
        raise StoreError(f"the image has no layer {digest}")
    with store.open_layer(image_id, digest) as layer:
        yield from packs.pack_whole(layer.read, layer.size, COMPRESSION_LEVEL)


if __name__ == "__main__":
    folder, podman_url, *wanted = sys.argv[1:]
    try:
        sys.stdout.buffer.writelines(
            export(LayerStore(Path(folder), PodmanApi(podman_url)), *wanted)
        )
    except EdgeError as error:
        sys.exit(str(error))
