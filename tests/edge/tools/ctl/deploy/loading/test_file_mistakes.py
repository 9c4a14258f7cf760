"""Warnings about local files that a checkout has left unusable."""

from pathlib import Path

import pytest

from edge.tools.ctl.deploy.loading import manifests

WORKLOAD = 'name = "shop"\n[workload.app]\nimage = "a.b/c:1"\n'
SERVICE = "name: shop\nservices:\n  app:\n    image: a.b/c:1\n    "


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("shop.toml", WORKLOAD + 'mounts = { "/start.sh" = "bin/start.sh" }'),
        ("shop.toml", WORKLOAD + 'mounts = { "/opt/bin" = "bin" }'),
        ("shop.toml", WORKLOAD + 'volumes = ["data:/data"]\nseeds = { data = "bin" }'),
        ("compose.yaml", SERVICE + "volumes: ['./bin/start.sh:/start.sh:ro']"),
        ("compose.yaml", SERVICE + "volumes: ['./bin:/opt/bin:ro']"),
    ],
    ids=["file", "folder", "seed", "compose-file", "compose-folder"],
)
@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (b"#!/bin/sh\r\nexit\r\n", "Windows line ends"),
        (b"version https://git-lfs.github.com/spec/v1\nsize 9\n", "git lfs pull"),
        (b"#!/bin/sh\nexit\n", ""),
        (b"[section]\r\n", ""),
    ],
    ids=["crlf", "lfs", "lf", "no-script"],
)
def test_unusable_file_is_named_once(tmp_path, monkeypatch, *, file, text, content, cause):
    monkeypatch.chdir(tmp_path)
    Path("bin").mkdir()
    Path("bin/start.sh").write_bytes(content)
    Path(file).write_text(text)
    notices = manifests.load_manifest(Path(file)).notices
    warnings = [each for each in notices if each.startswith("warning: bin/start.sh")]
    assert [cause in each for each in warnings] == ([True] if cause else [])
