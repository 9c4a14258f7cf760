"""Seeding volumes on a real Podman."""

import os
import shutil
from pathlib import Path
from threading import Lock

import pytest
from msgspec.structs import replace

from edge import folders
from edge.documents import Deployment
from edge.errors import RuntimeFailure
from edge.model import Volume
from edge.model.folders import Folder, FolderEntry
from node.containers import volume_seeds
from node.containers.podman_api import PodmanApi
from node.containers.podman_runtime import PodmanRuntime
from node.containers.replica import Seed
from tests.support.podman_box import run
from tests.support.podman_device import SLEEP, replica

NAME = "tutti-web_site"
SITE = Folder(
    entries=(
        FolderEntry(path="empty", mode=0o755, is_folder=True),
        folders.file_entry("logo.png", 0o644, b"\x89PNG\0\xff"),
        FolderEntry(path="passwd", mode=0o600, secret="users"),
        folders.file_entry("run.sh", 0o755, b"#!/bin/sh\n"),
    )
)


class PowerCut(BaseException):
    """Ends a call without giving it the chance to clean up."""


def decrypt(_deployment, _names):
    return {"users": b"ann:pw"}


@pytest.fixture
def runtime(device):
    """A runtime that can decrypt the seed's secret; it starts without volumes, and leaves none."""
    remove_volumes(device)
    yield PodmanRuntime(device.box.url, device.host, None, decrypt)
    remove_volumes(device)


def remove_volumes(device):
    device.box.podman("rm", "--all", "--force", "--time=0")
    device.box.podman("volume", "rm", "--all")


def seeded(image, folder=SITE, user="", version=1):
    """Return a replica that mounts the seeded volume over a folder of its image."""
    wanted = replica(
        image, command=SLEEP, user=user, volumes=(Volume(source="site", target="/www"),)
    )
    return replace(wanted, version=version, seeds=(Seed(volume="site", folder=folder, user=user),))


def deployment(wanted):
    workload = replace(wanted.workload, seeds={"site": wanted.seeds[0].folder})
    return Deployment(fleet="shop", name="web", version=1, issued_at=0, workloads=(workload,))


def volume_folder(device):
    return Path(device.box.podman("volume", "inspect", "--format={{.Mountpoint}}", NAME).strip())


async def test_a_non_root_program_reads_and_writes_its_seed_which_is_never_renewed(
    device, runtime, web
):
    await runtime.create(wanted := seeded(web, user="1234:99"))
    await device.settle(wanted)
    script = (
        "cd /www && test $(cat passwd) = ann:pw && ./run.sh && echo 1 >>run.sh && touch a empty/b"
    )
    assert await runtime.execute("tutti-web_web.1_r1", ["sh", "-c", script], within=30) == 0
    top = volume_folder(device)
    assert sorted(each.name for each in top.iterdir()) == ["a", *(e.path for e in SITE.entries)]
    assert (top / "logo.png").read_bytes() == b"\x89PNG\0\xff"
    assert (top / "passwd").stat().st_mode & 0o7777 == 0o600

    edited = Folder(entries=(folders.file_entry("run.sh", 0o755, b"new"),))
    await runtime.create(newer := seeded(web, edited, version=2))
    assert (top / "run.sh").read_text() == "#!/bin/sh\n1\n"
    for current in (wanted, newer):
        (volume,) = await runtime.volumes([deployment(current)])
        assert volume.seed == folders.digest(SITE)
    (top / "run.sh").write_text("new")  # as `edgectl cp` would
    (volume,) = await runtime.volumes([deployment(newer)])
    assert volume.seed == folders.digest(edited)


@pytest.mark.long
async def test_a_volume_without_a_seed_is_left_alone_even_if_it_is_empty(device, runtime, web):
    device.box.podman("volume", "create", NAME)
    await runtime.create(wanted := seeded(web))
    assert not (volume_folder(device) / "run.sh").exists()
    assert [each.seed for each in await runtime.volumes([deployment(wanted)])] == [""]


@pytest.mark.long
async def test_an_empty_seed_lets_the_user_write_where_the_image_does_not(device, runtime, web):
    await runtime.create(wanted := seeded(web, Folder(), user="1234:99"))
    container = await device.running(wanted)
    assert await runtime.execute(container.id, ["touch", "/www/new"], within=30) == 0


async def test_seeding_starts_again_after_a_power_cut(device, runtime, web, monkeypatch):
    def lose_a_file(top, _contents):
        Path(top, "run.sh").write_bytes(b"")
        raise PowerCut

    seeder = volume_seeds.VolumeSeeder(PodmanApi(device.box.url), decrypt, Lock())
    monkeypatch.setattr(volume_seeds, "has_files", lose_a_file)
    with pytest.raises(PowerCut):
        seeder.seed_missing_volumes(seeded(web), web.platforms[0].image_id)
    monkeypatch.undo()
    await runtime.create(seeded(web))
    top = volume_folder(device)
    assert (top / "run.sh").read_text() == "#!/bin/sh\n"
    assert device.box.podman("volume", "ls", "--quiet").split() == [NAME]
    # The image's user is root, so the program may become any user.
    assert {each.stat().st_mode & 0o7777 for each in (top, top / "empty")} == {0o777}


@pytest.mark.long
async def test_a_full_disk_leaves_neither_a_volume_nor_a_container(device, runtime, web):
    store = Path((await runtime.info())["store"]["volumePath"])
    store.mkdir(exist_ok=True)
    run("mount", "-t", "tmpfs", "-o", "size=64k", "small", str(store))
    try:
        large = Folder(entries=(folders.file_entry("dump", 0o644, bytes(100_000)),))
        with pytest.raises(RuntimeFailure, match="site"):
            await runtime.create(seeded(web, large))
        assert list(store.glob("tutti*")) == []
        assert (await device.look()).containers == ()
    finally:
        run("umount", str(store))


def test_comparing_files_follows_no_link_and_waits_for_no_pipe(tmp_path):
    (volume := tmp_path / "volume").mkdir()
    (tmp_path / "host").write_text("x")
    (volume / "file").symlink_to(tmp_path / "host")
    (volume / "up").symlink_to(tmp_path)
    os.mkfifo(volume / "pipe")
    shutil.copy(tmp_path / "host", volume / "copy")
    assert volume_seeds.has_files(str(volume), {"copy": b"x"})
    for path, content in (("file", b"x"), ("up/host", b"x"), ("pipe", b""), ("copy", b"")):
        assert not volume_seeds.has_files(str(volume), {path: content})
