"""Moves and tar files keep extended attributes, ACLs and hard links, or fail and change nothing."""

import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support import programs
from tests.support.file_metadata import add_metadata, metadata
from tests.support.labs import Lab, wait
from tests.support.replicated_databases import NODES, volumes_folder

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
MANIFEST = """name = "files"
[workload.web]
image = "REGISTRY/web:1"
volumes = ["data:/data"]
failover = "none"
"""


@pytest.fixture(scope="module")
def lab(lab_pool) -> Iterator[Lab]:
    with lab_pool.lease(__file__, nodes=2) as lab:
        lab.edgectl("deploy", "--yes", lab.manifest("files", MANIFEST))
        add_metadata(volume(lab, home(lab)))
        yield lab


def home(lab: Lab) -> str:
    (node,) = (each for each in NODES if lab.containers(each, "files"))
    return node


def volume(lab: Lab, node: str, name: str = "data") -> Path:
    return volumes_folder(lab, node) / f"tutti-files_{name}" / "_data"


def test_tar_file_and_folder_are_restored_with_their_metadata(lab: Lab, tmp_path: Path) -> None:
    node = home(lab)
    original = volume(lab, node)
    archive = str(tmp_path / "files.tar")
    lab.edgectl("volumes", "backup", f"files/data@{node}", archive)
    for name, source in (("from-tar", archive), ("from-folder", str(original))):
        lab.edgectl("cp", "--archive", source, f"volume/files/{name}@{node}:/")
        assert metadata(volume(lab, node, name)) == metadata(original)


def test_upload_that_overlaps_a_move_fails_and_does_not_delay_it(lab: Lab, tmp_path: Path) -> None:
    source = home(lab)
    target = next(each for each in ("n1", "n2") if each != source)
    upload = tmp_path / "upload"
    with upload.open("wb") as file:
        file.truncate(100_000_000)
    words = ("cp", str(upload), f"volume/files/data@{source}:/")
    command = (sys.executable, "-m", programs.EDGECTL, *words)
    with subprocess.Popen(
        command, env=lab.environment, stderr=subprocess.PIPE, text=True
    ) as copying:
        try:
            folder = volumes_folder(lab, source)
            wait(lambda: any(folder.glob("*/_data/upload")), "the upload to begin", within=120)
            copying.send_signal(signal.SIGSTOP)
            lab.edgectl("move", "files/web", "--to", target, "--yes")
            wait(lambda: not volume(lab, source).exists(), "the old volume to be removed")
        finally:
            copying.send_signal(signal.SIGCONT)
        _, errors = copying.communicate(timeout=120)
    assert copying.returncode
    assert "repeat" in errors
    assert not (volume(lab, target) / "upload").exists()
    upload.write_text("again")
    lab.edgectl("cp", str(upload), "volume/files/data:/")
    assert (volume(lab, target) / "upload").read_text() == "again"


def test_drain_refuses_a_setuid_file_and_keeps_all_other_metadata(lab: Lab) -> None:
    source = home(lab)
    containers = lab.containers(source, "files")
    program = volume(lab, source) / "plain"
    program.chmod(0o4755)
    refused = lab.edgectl("node", "drain", source, "--wait", code=None)
    print(refused.stdout, refused.stderr)
    assert refused.returncode
    assert "data/plain" in refused.stdout + refused.stderr
    assert lab.containers(source, "files") == containers
    program.chmod(0o755)
    before = metadata(volume(lab, source))
    lab.edgectl("node", "drain", source, "--wait")
    assert home(lab) != source
    assert metadata(volume(lab, home(lab))) == before
