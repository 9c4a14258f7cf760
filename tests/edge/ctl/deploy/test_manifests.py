"""A manifest is read from where a person has it, and its errors say where that is."""

import sys
from pathlib import Path

import pytest

from edge.ctl.compose.selection import ComposeOptions
from edge.ctl.deploy import manifests
from edge.errors import ManifestError


def test_a_manifest_s_error_names_file_and_line(tmp_path):
    """As a compiler would."""
    path = tmp_path / "a.toml"
    path.write_text("name = \n")
    with pytest.raises(ManifestError, match=rf"{path}"):
        manifests.load_manifest(path)


def test_a_manifest_may_come_on_stdin(tmp_path, monkeypatch):
    """`envsubst < web.toml | edgectl deploy -`; its errors name no file called `-`."""
    piped = tmp_path / "piped"
    piped.write_text("name = 3")
    with piped.open() as stdin:
        monkeypatch.setattr(sys, "stdin", stdin)
        with pytest.raises(ManifestError, match="stdin:1: name"):
            manifests.load_manifest(Path("-"))


def test_a_manifest_that_is_no_text_is_a_manifest_s_error(tmp_path):
    """Not a setting's: it says so as every other fault of the file."""
    path = tmp_path / "a.toml"
    path.write_bytes(b"name\n\xff")
    with pytest.raises(ManifestError, match="it is not UTF-8 text"):
        manifests.load_manifest(path)


def test_a_compose_file_is_a_manifest_too(tmp_path, capsys):
    """What it is called or says tells them apart; what changes on the way is told."""
    text = "services: {my_web: {image: redis, labels: {a: b}}}"
    for name in ("home.yaml", "docker-compose.yml", "home"):
        path = tmp_path / name
        path.write_text(text)
        (draft,) = manifests.load_manifest(path).workloads
        assert (draft.name, draft.image) == ("my-web", "docker.io/library/redis")
        assert "ignored: labels" in capsys.readouterr().err


def test_options_for_compose_files_mean_nothing_elsewhere(tmp_path):
    """Silence would be a promise."""
    path = tmp_path / "a.toml"
    path.write_text('name = "a"')
    with pytest.raises(ManifestError, match="are for Compose files"):
        manifests.load_manifest(path, ComposeOptions(without=frozenset({"web"})))


def test_a_device_is_chosen_for_either_kind_of_file(tmp_path):
    """What was asked for is in what will be signed."""
    path = tmp_path / "a.toml"
    path.write_text('name = "a"\n[workload.web]\nimage = "a.b/c"')
    (draft,) = manifests.load_manifest(path, ComposeOptions(node="n1")).workloads
    assert draft.template.require == {"node": "n1"}


def test_nothing_outside_of_a_manifest_s_folder_is_read(tmp_path):
    """Whoever wrote it gets no file of the operator's into a container."""
    (tmp_path / "home").mkdir()
    (tmp_path / "key").write_text("A=secret")
    path = tmp_path / "home/compose.yaml"
    path.write_text("services: {web: {image: a.b/c, env_file: ../key}}")
    with pytest.raises(ManifestError, match="not in the folder"):
        manifests.load_manifest(path)
