"""The on-disk record of pulled images."""

from pathlib import Path

import pytest

from edge.errors import StoreError
from node.device import checksum
from node.images.garbage_collection import (
    MAX_NAMES_PER_IMAGE,
    MAX_RECORDED_IMAGES,
    PULLED_IMAGES_FILE,
    PulledImages,
)
from tests.support.replicas import image_id

FIRST = image_id(1)
WEB = "r.example/web"


def loaded(folder: Path) -> PulledImages:
    pulled = PulledImages(folder)
    pulled.load()
    return pulled


def test_record_survives_a_restart(tmp_path: Path) -> None:
    pulled = loaded(tmp_path)
    assert pulled.images == {}
    pulled.add(FIRST, WEB)
    pulled.add(FIRST, "other.example/web")
    assert loaded(tmp_path).images == {FIRST: (WEB, "other.example/web")}
    pulled.forget_image(FIRST)
    pulled.forget_image(FIRST)
    assert loaded(tmp_path).images == {}


def test_unchanged_record_is_not_rewritten(tmp_path: Path) -> None:
    pulled = loaded(tmp_path)
    pulled.add(FIRST, WEB)
    (tmp_path / PULLED_IMAGES_FILE.name).unlink()
    pulled.add(FIRST, WEB)
    pulled.forget_image(image_id(2))
    assert not (tmp_path / PULLED_IMAGES_FILE.name).exists()


def test_record_is_bounded(tmp_path: Path) -> None:
    pulled = loaded(tmp_path)
    for number in range(MAX_RECORDED_IMAGES + 1):
        pulled.add(image_id(number), WEB)
    for number in range(MAX_NAMES_PER_IMAGE + 1):
        pulled.add(FIRST, f"r{number}.example/web")
    assert len(pulled.images) == MAX_RECORDED_IMAGES
    assert len(loaded(tmp_path).images[FIRST]) == MAX_NAMES_PER_IMAGE


@pytest.mark.parametrize("content", [b"[]", b"{", b'{"sha256:1": []}', b"\xff"])
def test_invalid_file_raises_and_records_nothing(tmp_path: Path, content: bytes) -> None:
    checksum.write(tmp_path / PULLED_IMAGES_FILE.name, content)
    pulled = PulledImages(tmp_path)
    with pytest.raises(StoreError, match=r"images\.json"):
        pulled.load()
    assert pulled.images == {}
    pulled.add(FIRST, WEB)
    assert loaded(tmp_path).images == {FIRST: (WEB,)}


def test_flipped_bit_is_detected(tmp_path: Path) -> None:
    loaded(tmp_path).add(FIRST, WEB)
    path = tmp_path / PULLED_IMAGES_FILE.name
    path.write_bytes(path.read_bytes().replace(b"a", b"b", 1))
    with pytest.raises(StoreError, match="damaged"):
        PulledImages(tmp_path).load()


def test_failed_write_changes_nothing(tmp_path: Path) -> None:
    pulled = loaded(tmp_path)
    pulled.add(FIRST, WEB)
    (tmp_path / PULLED_IMAGES_FILE.name).unlink()
    (tmp_path / PULLED_IMAGES_FILE.name).mkdir()  # a rename over it fails
    with pytest.raises(StoreError):
        pulled.add(image_id(2), WEB)
    with pytest.raises(StoreError):
        pulled.forget_image(FIRST)
    assert pulled.images == {FIRST: (WEB,)}
