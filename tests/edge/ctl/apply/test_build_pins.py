"""Builds in ``images.lock``."""

import pytest

from edge import manifest
from edge.ctl.apply import folder
from edge.ctl.build import hub_images
from edge.errors import ManifestError
from tests.support import builders as a

IMAGE = hub_images.make_image(manifest.reference("localhost/shop/web"), a.image().platforms)


@pytest.fixture
def path(tmp_path):
    (tmp_path / "shop.toml").write_text('name = "shop"\n[workload.web]\nbuild = "."\n')
    return tmp_path


def pinned(path, **options):
    return folder.read_manifest_folder(path, **options).manifests[0].workloads[0].pinned_build


def test_a_pinned_build_is_used_unless_a_build_is_requested(path):
    assert not pinned(path)
    folder.write_pinned_builds(folder.read_manifest_folder(path), [a.workload(image=IMAGE)])
    assert pinned(path) == IMAGE.platforms
    assert not pinned(path, prefers_build=True)


def test_a_folder_that_takes_its_images_from_staging_does_not_build(path):
    (path / "fleet.toml").write_text('images_from = "../staging"\n')
    with pytest.raises(ManifestError, match="edgectl pin"):
        pinned(path)
    folder.write_lock_file(path, {}, {IMAGE.reference: IMAGE.platforms})
    assert pinned(path) == IMAGE.platforms


def test_a_malformed_pin_is_refused_at_its_line(path):
    (path / "images.lock").write_text('[builds]\n"localhost/shop/web" = [{ image_id = "a" }]\n')
    with pytest.raises(ManifestError) as caught:
        pinned(path)
    assert caught.value.line == 2
