"""Reads a layer from Podman's storage folder, or else has Podman export it. Calls block."""

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple
lazy import tarfile
lazy import tempfile

from edge.blobs import stored_layers
from edge.errors import StoreError
from node.containers.podman_api import PodmanApi, PodmanRequest

EXPORT_FOLDER = "/var/tmp"  # noqa: S108 - /tmp may be in memory
"""The default for ``TMPDIR``, which the daemon of an encrypted device sets."""
EXPORT_TIMEOUT = 1800.0
"""Seconds to wait for Podman, which writes the whole archive before it responds."""


class OpenLayer(NamedTuple):
    """A layer's tar, which is not verified."""

    read: Callable[[int, int], bytes]
    """Takes an offset and a length."""
    size: int


class LayerStore(NamedTuple):
    """Podman's storage folder and its API."""

    folder: Path
    api: PodmanApi

    @contextmanager
    def open_layer(self, image_id: str, digest: str) -> Iterator[OpenLayer]:
        """Yield one of an image's layers; raise `StoreError` if it is missing."""
        layer = stored_layers.open_layers(self.folder).get(digest)
        if layer is None:
            raise StoreError(f"layer {digest} was removed")
        if layer.is_readable:
            yield OpenLayer(layer.read, layer.size)
        else:
            with ExitStack() as stack:
                yield self._export(image_id, digest, stack)

    def _export(self, image_id: str, digest: str, stack: ExitStack) -> OpenLayer:
        path = f"/images/{image_id.removeprefix('sha256:')}/get"
        request = PodmanRequest("GET", path, {"format": "docker-archive"}, within=EXPORT_TIMEOUT)
        folder = os.environ.get("TMPDIR", EXPORT_FOLDER)
        try:
            file = stack.enter_context(tempfile.TemporaryFile(dir=folder))  # noqa: SIM115
            self.api.send_request(request._replace(output=file))
            file.flush()
            file.seek(0)
            with tarfile.open(fileobj=file, mode="r:") as archive:
                member = archive.getmember(f"{digest.removeprefix('sha256:')}.tar")
        except (OSError, KeyError, tarfile.TarError) as error:
            raise StoreError(f"cannot export layer {digest} to {folder}: {error}") from error

        def read(offset: int, length: int) -> bytes:
            length = max(0, min(length, member.size - offset))
            return os.pread(file.fileno(), length, member.offset_data + offset)

        return OpenLayer(read, member.size)
