"""What an image takes of a disk."""

import gzip
import hashlib

import msgspec
import pytest

from edge.errors import WireError
from node.device import disk_space
from node.images.registry_proxy import manifest
from node.images.registry_proxy.manifest import ImageLayer

BODY = b'{"config":{"digest":"c","size":7},"layers":[{"digest":"l","size":9}]}'
DIGEST = f"sha256:{hashlib.sha256(BODY).hexdigest()}"


def test_manifest_is_what_was_signed() -> None:
    """Any other is refused, whatever it says."""
    found = manifest.parse_manifest(BODY, DIGEST)
    assert (found.config.size, found.layers) == (7, (ImageLayer("l", 9),))
    with pytest.raises(WireError, match="instead of"):
        manifest.parse_manifest(BODY + b" ", DIGEST)


def test_what_is_no_manifest_is_refused() -> None:
    """An index has no layers of its own."""
    body = msgspec.json.encode({"manifests": []})
    with pytest.raises(WireError, match="cannot read the manifest"):
        manifest.parse_manifest(body, f"sha256:{hashlib.sha256(body).hexdigest()}")


def test_end_of_a_layer_says_what_it_takes_unpacked() -> None:
    """As gzip writes it."""
    packed = gzip.compress(bytes(100_000))
    assert manifest.unpacked_size(packed[-4:], len(packed)) == 100_000


@pytest.mark.parametrize("tail", [b"", b"\x01\x00\x00\x00"])
def test_end_that_cannot_be_true_is_not_believed(tail: bytes) -> None:
    """A layer of several parts, or one that a registry did not show."""
    assert manifest.unpacked_size(tail, 1000) == 2000


def test_device_and_relay_count_alike() -> None:
    """One of them does without the imports of the other."""
    assert 1 + manifest.TYPICAL_UNPACK_RATIO == disk_space.UNPACK_FACTOR


def test_layers_are_on_the_disk_packed_and_unpacked() -> None:
    """Podman keeps what it fetched until the last layer is unpacked."""
    layers = (ImageLayer("a", 100), ImageLayer("b", 10))
    assert manifest.disk_needed(layers, {"a": 400}) == 100 + 400 + 10 + 20
    assert manifest.worst_case_disk(layers) > manifest.disk_needed(layers, {"a": 400})
