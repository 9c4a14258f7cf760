"""Detection of corrupt image files, and the CRC-64 that it uses."""

import base64
import gzip
import os
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.images import damage
from node.images.damage import ImageDamage

CONTENT = b"#!/bin/sh\n"


def store(root: Path) -> Path:
    """Create a store with two images that share a layer; return that layer's file."""
    for folder in ("overlay-layers", "overlay-images", "overlay/base/diff/bin"):
        (root / folder).mkdir(parents=True)
    layers = [{"id": "base"}, {"id": "up", "parent": "base"}, {"id": "alone"}]
    images = [{"id": each, "layer": each} for each in ("base", "up", "alone")]
    (root / "overlay-layers/layers.json").write_bytes(msgspec.json.encode(layers))
    (root / "overlay-images/images.json").write_bytes(msgspec.json.encode(images))
    payload = base64.b64encode(damage.crc64(CONTENT).to_bytes(8, "big")).decode()
    entries = [
        {"type": 2, "payload": "Li8="},
        {"type": 1, "name": "./bin/", "payload": None, "position": 1},
        {"type": 1, "name": "./bin/sh", "size": len(CONTENT), "payload": payload},
    ]
    lines = b"\n".join(map(msgspec.json.encode, entries))
    (root / "overlay-layers/base.tar-split.gz").write_bytes(gzip.compress(lines))
    file = root / "overlay/base/diff/bin/sh"
    file.write_bytes(CONTENT)
    return file


def test_intact_or_missing_image_has_no_damage(tmp_path: Path) -> None:
    store(tmp_path)
    assert damage.check_image_integrity(tmp_path, "up") == ImageDamage()
    assert damage.check_image_integrity(tmp_path, "other") == ImageDamage()


@pytest.mark.parametrize("content", [b"", CONTENT[:4], bytes(len(CONTENT))])
def test_corrupt_file_names_all_images_that_share_its_layer(tmp_path: Path, content: bytes) -> None:
    store(tmp_path).write_bytes(content)
    result = damage.check_image_integrity(tmp_path, "up")
    assert result == ImageDamage(file="./bin/sh", images=("base", "up"))
    assert damage.check_image_integrity(tmp_path, "alone") == ImageDamage()


def test_missing_file_is_damage(tmp_path: Path) -> None:
    store(tmp_path).unlink()
    assert damage.check_image_integrity(tmp_path, "base").file == "./bin/sh"


@pytest.mark.parametrize("content", [b"", b"\x1f\x8b\x08"])
def test_corrupt_layer_metadata_is_damage(tmp_path: Path, content: bytes) -> None:
    store(tmp_path)
    (tmp_path / "overlay-layers/base.tar-split.gz").write_bytes(content)
    assert "metadata" in damage.check_image_integrity(tmp_path, "base").file


def test_unreadable_file_counts_as_intact(tmp_path: Path) -> None:
    """The sandboxed daemon cannot read every file."""
    store(tmp_path).chmod(0)
    powerless = () if os.getuid() else ("setpriv", "--bounding-set=-all")
    command = (*powerless, sys.executable, "-m", "node.images.damage")
    done = subprocess.run((*command, tmp_path, "up"), capture_output=True, check=True)
    assert msgspec.json.decode(done.stdout, type=ImageDamage) == ImageDamage()


def test_crc_matches_the_catalogue_value() -> None:
    """CRC-64/GO-ISO."""
    assert damage.crc64(b"123456789") == 0xB90956C775A41001
    assert damage.crc64(b"") == 0


def bitwise_crc64(data: bytes) -> int:
    value = 2**64 - 1
    for byte in data:
        value ^= byte
        for _ in range(8):
            value = (value >> 1) ^ (0xD800000000000000 if value & 1 else 0)
    return value ^ (2**64 - 1)


@given(parts=st.lists(st.binary(max_size=100), max_size=3))
def test_chunked_crc_matches_the_bitwise_definition(parts: list[bytes]) -> None:
    result = 0
    for each in parts:
        result = damage.crc64(each, result)
    assert result == bitwise_crc64(b"".join(parts))


def test_composefs_layer_is_not_called_corrupt(tmp_path: Path) -> None:
    """Its files are stored under their digests, not their names."""
    store(tmp_path).unlink()
    (tmp_path / "overlay/base/composefs-data").mkdir()
    assert damage.check_image_integrity(tmp_path, "base") == ImageDamage()
