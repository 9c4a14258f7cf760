"""Whether a layer holds a disk."""

import io
import tarfile

import pytest

from edge.ctl.registry import lookup


def layer(name: str) -> io.BytesIO:
    """Return a layer with one file of a megabyte."""
    made, entry = io.BytesIO(), tarfile.TarInfo(name)
    entry.size = 1_000_000
    with tarfile.open(fileobj=made, mode="w") as archive:
        archive.addfile(entry, io.BytesIO(bytes(entry.size)))
    made.seek(0)
    return made


@pytest.mark.parametrize("name", ["disk/a.img", "./disk/a.qcow2", "/disk/downloaded"])
def test_a_disk_is_found_without_being_read(name):
    """It may have gigabytes."""
    found = layer(name)
    assert lookup.may_contain_disk(found.read)
    assert found.tell() < 100_000


@pytest.mark.parametrize("name", ["disk", "bin/sh", "disk/.wh.a.img", "disk/a/b.img"])
def test_other_files_are_none(name):
    """The device would not boot them."""
    assert not lookup.may_contain_disk(layer(name).read)


def test_what_cannot_be_told_is_left_to_the_device():
    """Too long, or packed in another way."""
    assert lookup.may_contain_disk(layer("bin/sh").read, at_most=1000)
    assert lookup.may_contain_disk(io.BytesIO(b"\x28\xb5\x2f\xfd" * 500).read)
