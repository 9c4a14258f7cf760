"""The image of a mounted folder."""

import io
import os
import tarfile

import pytest

from edge import manifest
from edge.errors import ImageError, ManifestError
from edge.placement import platforms
from edge.tools.ctl.build import hub_images
from edge.tools.ctl.deploy.loading import folder_images

MANIFEST = """name = "shop"
[workload.app]
image = "registry.example/app:1"
mounts = {{ "/model" = {{ build = "{folder}" }} }}
"""
FILES = {"empty": b"", "ü" * 80: b"x" * 512, "sub/weights": os.urandom(3_000_001)}


@pytest.fixture
def folder(tmp_path):
    path = tmp_path / "project/model"
    (path / "sub").mkdir(parents=True)
    for name, content in FILES.items():
        (path / name).write_bytes(content)
    return path


def build(folder, name="model"):
    parsed = manifest.parse(MANIFEST.format(folder=name), file=str(folder.parent / "shop.toml"))
    (image,) = folder_images.read_folders(parsed, folder_images.make_image).values()
    return image


def layer(image):
    return image.open_layer(image.index.layers[0].digest).read()


def test_the_layer_is_a_tar_of_the_files_without_symbolic_links_or_special_bits(folder):
    (folder / "link").symlink_to("sub/weights")
    (folder / "empty").chmod(0o4700)
    with tarfile.open(fileobj=io.BytesIO(layer(build(folder)))) as tar:
        files = {each.name: tar.extractfile(each).read() for each in tar if not each.isdir()}
        assert not any(each.issym() for each in tar)
        assert {each.mode for each in tar} == {0o644, 0o755}
    assert files == FILES | {"link": FILES["sub/weights"]}


def test_only_the_contents_decide_the_image(folder):
    first = build(folder).index
    os.utime(folder / "empty", (0, 0))
    (folder / "empty").chmod(0o600)
    assert build(folder).index == first
    (folder / "empty").write_text("x")
    assert build(folder).index != first


def test_the_image_suits_every_architecture(folder):
    variant = hub_images.describe_platform(build(folder).index)
    image = hub_images.make_image(manifest.reference("localhost/model"), [variant])
    signed = hub_images.for_mount(image).platforms
    assert all(platforms.select_platform(signed, each) for each in ("amd64", "arm64", "arm/v7"))


def test_a_file_that_changes_before_the_upload_is_noticed(folder):
    image = build(folder)
    (folder / "sub/weights").write_text("shorter")
    with pytest.raises(ImageError):
        layer(image)


@pytest.mark.parametrize("name", ["missing", "..", "model/empty", "nothing", "leaving", "whiteout"])
def test_an_unusable_folder_is_refused_at_its_line(folder, name):
    for each in ("nothing", "leaving", "whiteout"):
        (folder.parent / each).mkdir()
    (folder.parent.parent / "private").touch()
    (folder.parent / "leaving/link").symlink_to("../../private")
    (folder.parent / "whiteout/.wh.file").touch()
    with pytest.raises(ManifestError) as caught:
        build(folder, name)
    assert caught.value.line == 4


def test_a_file_with_links_to_it_is_stored_once(folder):
    size = len(layer(build(folder)))
    (folder / "snapshot").symlink_to("sub/weights")
    assert len(layer(build(folder))) < size + 10_000


def test_a_git_lfs_pointer_is_refused(folder):
    (folder / "sub/model.onnx").write_text("version https://git-lfs.github.com/spec/v1\nsize 9\n")
    with pytest.raises(ManifestError, match=r"sub/model\.onnx .*git lfs pull"):
        build(folder)


def test_a_link_that_leaves_the_project_is_refused_with_the_projects_path(folder, monkeypatch):
    monkeypatch.chdir(folder.parent)
    (folder / "link").symlink_to(folder.parent.parent)
    parsed = manifest.parse(MANIFEST.format(folder="model"), file="shop.toml")
    with pytest.raises(ManifestError, match=f"within {folder.parent}"):
        folder_images.read_folders(parsed, len)
