"""A real Podman with the Btrfs driver, whose layers Tutti does not read itself."""

import io
import json
import os
import subprocess
import sys
import tarfile
import tempfile
from contextlib import closing
from pathlib import Path

import pytest

from edge.blobs import packs
from edge.manifest.folder_archives import archive_folder
from edge.model.folders import Folder, FolderEntry, Mount
from node.device import facts
from node.device.problems import DeviceProblems
from node.images import damage, export
from tests.support.podman_box import PodmanBox, run
from tests.support.podman_device import SLEEP, replica, signed

pytestmark = pytest.mark.long
FOLDER, INDEX, LAYER = archive_folder(Folder(entries=(FolderEntry(path="page", text="hello"),)))


class BtrfsBox(PodmanBox):
    def command(self, *words: str) -> list[str]:
        return super().command("--storage-driver=btrfs", *words)


@pytest.fixture(scope="module")
def box():
    folder = Path(tempfile.mkdtemp(prefix="btrfs-"))
    with (
        closing(BtrfsBox(folder, f"btrfs-{os.getpid()}")) as box,
    ):
        disk = str(folder / "disk")
        run("truncate", "--size=256M", disk)
        run("mkfs.btrfs", "--quiet", disk)
        run("mount", "--mkdir", "-o", "loop", disk, str(folder / "root"))
        manifest = json.dumps([{"Config": "config", "Layers": ["layer"]}]).encode()
        members = {"manifest.json": manifest, "config": INDEX.config, "layer": LAYER}
        with tarfile.open(folder / "image.tar", "w") as archive:
            for name, content in members.items():
                header = tarfile.TarInfo(name)
                header.size = len(content)
                archive.addfile(header, io.BytesIO(content))
        box.podman("load", "--input", str(folder / "image.tar"))
        assert (folder / "root/btrfs-layers").is_dir()
        yield box


def test_intact_image_is_not_called_corrupt(box):
    image = INDEX.image_id.removeprefix("sha256:")
    assert not damage.check_image_integrity(box.folder / "root", image).file


async def test_large_folder_is_mounted(device):
    image = signed(device.box.make_image("localhost/web:1"))
    wanted = replica(image, command=SLEEP, mounts={"/site": Mount(source="site", folder=FOLDER)})
    await device.look(wanted)
    await device.runtime.create(wanted)
    container = await device.one(wanted)
    await device.runtime.start(container.id)
    assert device.box.podman("exec", container.id, "cat", "/site/page") == "hello"


def test_layer_can_be_sent_back_to_the_hub(box):
    arguments = (box.folder / "root", box.url, INDEX.image_id, INDEX.layers[0].digest)
    sent = subprocess.check_output([sys.executable, "-m", export.__name__, *arguments])
    parts = packs.pack_whole(lambda at, n: LAYER[at : at + n], len(LAYER), export.COMPRESSION_LEVEL)
    assert sent == b"".join(parts)


async def test_driver_is_reported_as_a_limitation(device):
    problems = DeviceProblems()
    facts.report_storage_limitation(await device.runtime.info(), problems)
    (problem,) = problems.current()
    assert problem.is_limitation
    assert "btrfs" in problem.summary
