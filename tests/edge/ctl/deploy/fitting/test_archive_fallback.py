"""Large Compose folders travel as images, or become volumes where that is impossible."""

import io
import os
import tarfile

import pytest

from edge.ctl.deploy.fitting import kept_volumes
from edge.ctl.deploy.fitting.older_releases import archive_fallback, downgrade
from edge.ctl.deploy.loading import manifests
from edge.ctl.deploy.loading.request import build_request
from edge.model import Volume
from edge.rollout import replacement

KEY = b"-----BEGIN PRIVATE KEY-----\nhunter2\n"
LARGE = bytes(300_000)
MOUNTS = ("./site:/www:ro", "./site:/www")


@pytest.fixture
def load(tmp_path):
    def run(mount, **files):
        (tmp_path / "site/.git").mkdir(parents=True, exist_ok=True)
        for name, content in {"big": LARGE, ".git/HEAD": b"1", **files}.items():
            (tmp_path / "site" / name).write_bytes(content)
        service = f"{{image: a.b/c, volumes: ['{mount}']}}"
        (tmp_path / "compose.yaml").write_text(f"name: shop\nservices: {{web: {service}}}\n")
        return manifests.load_manifest(tmp_path / "compose.yaml")

    return run


def web(parsed):
    return parsed.workloads[0].template


@pytest.mark.parametrize("mount", MOUNTS)
def test_an_archive_has_neither_secrets_nor_git_history(load, mount):
    parsed = load(mount, key=KEY)
    ((_, tar),) = parsed.folder_layers.values()
    with tarfile.open(fileobj=io.BytesIO(tar)) as archive:
        assert archive.getnames() == ["big"]
    assert [*parsed.given.values()] == [KEY]
    assert len(web(parsed).secrets) == len(web(parsed).folder_images) == 1


@pytest.mark.parametrize("mount", MOUNTS)
@pytest.mark.parametrize("files", [{"a": KEY, "key": KEY + LARGE}, {".wh.a": b"1"}], ids=len)
def test_a_folder_that_cannot_be_archived_becomes_an_empty_volume(load, mount, files):
    parsed = load(mount, **files)
    assert (parsed.folder_layers, web(parsed).secrets, web(parsed).mounts) == ({}, {}, {})
    assert web(parsed).volumes == (Volume(source="site", target="/www"),)
    assert parsed.local_folders["site"].problem


@pytest.mark.parametrize(("mount", "is_kept"), [(MOUNTS[0], False), (MOUNTS[1], True)])
def test_only_an_edit_of_a_read_only_folder_replaces_the_container(load, tmp_path, mount, is_kept):
    first = web(load(mount))
    os.utime(tmp_path / "site/big", (1, 1))
    assert web(manifests.load_manifest(tmp_path / "compose.yaml")) == first
    edited = web(load(mount, more=b"1"))
    assert edited != first
    assert replacement.can_keep_container(first, edited) == is_kept


@pytest.mark.parametrize("mount", MOUNTS)
def test_older_machines_get_an_empty_volume(load, tmp_path, mount):
    parsed = load(mount, key=KEY)
    request = build_request(parsed, (web(parsed),), {})
    request = archive_fallback.without_archives(request, "n1 is too old")
    (copy,), losses = downgrade.downgrade_workloads([web(parsed)])
    for workload in (*request.workloads, copy):
        assert workload.volumes == (Volume(source="site", target="/www"),)
        assert (workload.folder_images, workload.secrets) == ((), {})
    assert request.local_folders["site"].path == str(tmp_path / "site")
    assert request.local_folders["site"].problem
    assert losses


def test_a_volume_that_replaced_a_large_folder_stays(load):
    parsed = load(MOUNTS[0])
    request = build_request(parsed, (web(parsed),), {})
    before = archive_fallback.without_archives(request, "n1 is too old").workloads
    workloads, warnings = kept_volumes.keep_volumes(request.workloads, before)
    assert (workloads, len(warnings)) == (before, 1)


def test_a_manifest_can_have_large_folders(load, tmp_path):
    load(MOUNTS[0])
    keys = 'mounts = { "/a" = "site" }\nvolumes = ["b:/b"]\nseeds = { b = "site" }'
    (tmp_path / "a.toml").write_text(f'name = "a"\n[workload.web]\nimage = "a.b/c"\n{keys}\n')
    images = web(manifests.load_manifest(tmp_path / "a.toml")).folder_images
    assert [each.reference.rpartition("/")[2] for each in images] == ["site", "b"]
