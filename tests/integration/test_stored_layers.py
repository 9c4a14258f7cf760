"""A layer's exact tar can be read back from a real Podman's storage folder."""

import io
import os
import tarfile

import pytest

from edge.blobs import stored_layers
from edge.errors import StoreError


def awkward_tar():
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w", format=tarfile.GNU_FORMAT) as archive:
        names = ["./data/large", "data/" + "long" * 50, os.fsdecode(b"data/\xff"), "empty"]
        for number, name in enumerate([*names, *(f"many/{n}" for n in range(100))]):
            member = tarfile.TarInfo(name)
            member.size = 0 if name == "empty" else 70_000 // (number + 1)
            archive.addfile(member, io.BytesIO(os.urandom(member.size)))
        for name, kind in (("hard", tarfile.LNKTYPE), ("soft", tarfile.SYMTYPE)):
            link = tarfile.TarInfo(name)
            link.type, link.linkname = kind, "data/large"
            archive.addfile(link)
    return content.getvalue()


@pytest.fixture
def imported(box, tmp_path):
    """The ID of a one-layer image in the shared Podman, and its tar."""
    content = awkward_tar()
    (tmp_path / "layer.tar").write_bytes(content)
    image_id = box.podman("import", "-q", str(tmp_path / "layer.tar")).strip()
    yield image_id, content
    box.podman("rmi", image_id)


def test_layer_is_read_back_exactly_and_no_link_is_followed(box, imported):
    image_id, content = imported
    store = box.folder / "root"
    (layer,) = stored_layers.read_index(store, image_id).layers
    stored = stored_layers.open_layers(store)[layer.digest]
    assert layer.size == len(content)
    assert b"".join(stored.read(at, 7001) for at in range(0, layer.size, 7001)) == content

    (folder,) = (each.parent for each in store.glob("*/*/**/data/large"))
    folder.rename(folder.with_name("elsewhere"))
    folder.symlink_to("elsewhere")
    with pytest.raises(StoreError):
        stored.read(0, layer.size)
