"""Whether an image is still what was fetched, by Podman's own notes."""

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

WHOLE = b"#!/bin/sh\n"


def store(root: Path) -> Path:
    """Two images on one layer, as Podman keeps them; returns the layer's one file."""
    for folder in ("overlay-layers", "overlay-images", "overlay/base/diff/bin"):
        (root / folder).mkdir(parents=True)
    layers = [{"id": "base"}, {"id": "up", "parent": "base"}, {"id": "alone"}]
    images = [{"id": each, "layer": each} for each in ("base", "up", "alone")]
    (root / "overlay-layers/layers.json").write_bytes(msgspec.json.encode(layers))
    (root / "overlay-images/images.json").write_bytes(msgspec.json.encode(images))
    payload = base64.b64encode(damage.crc64(WHOLE).to_bytes(8, "big")).decode()
    notes = [
        {"type": 2, "payload": "Li8="},
        {"type": 1, "name": "./bin/", "payload": None, "position": 1},
        {"type": 1, "name": "./bin/sh", "size": len(WHOLE), "payload": payload},
    ]
    lines = b"\n".join(map(msgspec.json.encode, notes))
    (root / "overlay-layers/base.tar-split.gz").write_bytes(gzip.compress(lines))
    file = root / "overlay/base/diff/bin/sh"
    file.write_bytes(WHOLE)
    return file


def test_image_that_is_whole(tmp_path: Path) -> None:
    """So is one that is not here: Podman says that."""
    store(tmp_path)
    assert damage.check_image(tmp_path, "up") == ImageDamage()
    assert damage.check_image(tmp_path, "other") == ImageDamage()


@pytest.mark.parametrize("left", [b"", WHOLE[:4], bytes(len(WHOLE))])
def test_file_that_is_empty_short_or_wrong(tmp_path: Path, left: bytes) -> None:
    """Every image that shares it is named."""
    store(tmp_path).write_bytes(left)
    found = damage.check_image(tmp_path, "up")
    assert found == ImageDamage(file="./bin/sh", images=("base", "up"))
    assert damage.check_image(tmp_path, "alone") == ImageDamage()


def test_file_that_is_gone(tmp_path: Path) -> None:
    """A check of the file system took it away."""
    store(tmp_path).unlink()
    assert damage.check_image(tmp_path, "base").file == "./bin/sh"


@pytest.mark.parametrize("left", [b"", b"\x1f\x8b\x08"])
def test_notes_that_are_damaged(tmp_path: Path, left: bytes) -> None:
    """They were written with the layer, and so was the rest."""
    store(tmp_path)
    (tmp_path / "overlay-layers/base.tar-split.gz").write_bytes(left)
    assert "metadata" in damage.check_image(tmp_path, "base").file


def test_file_that_only_its_owner_reads(tmp_path: Path) -> None:
    """Under systemd root has no power over the files of others: they count as whole."""
    store(tmp_path).chmod(0)
    powerless = () if os.getuid() else ("setpriv", "--bounding-set=-all")
    words = (*powerless, sys.executable, "-m", "node.images.damage")
    done = subprocess.run((*words, tmp_path, "up"), capture_output=True, check=True)
    assert msgspec.json.decode(done.stdout, type=ImageDamage) == ImageDamage()


def test_sum_is_the_known_one() -> None:
    """As the catalogue of such sums has it (CRC-64/GO-ISO)."""
    assert damage.crc64(b"123456789") == 0xB90956C775A41001
    assert damage.crc64(b"") == 0


def slow(data: bytes) -> int:
    """The definition, bit by bit."""
    value = 2**64 - 1
    for byte in data:
        value ^= byte
        for _ in range(8):
            value = (value >> 1) ^ (0xD800000000000000 if value & 1 else 0)
    return value ^ (2**64 - 1)


@given(parts=st.lists(st.binary(max_size=100), max_size=3))
def test_sum_is_that_of_the_definition_in_whatever_parts(parts: list[bytes]) -> None:
    """Files are read piece by piece."""
    found = 0
    for each in parts:
        found = damage.crc64(each, found)
    assert found == slow(b"".join(parts))
