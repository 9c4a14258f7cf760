"""Uploads to a container, with this machine's folders and shell in the container's place."""

import asyncio
import os
import subprocess
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from edge.errors import ConfigError, RuntimeFailure
from edge.remote.bodies import CopyDestinationInfo, CopyToContainerRequest
from node.remote import copy_handler
from node.remote.call import RemoteCall
from node.remote.podman.archives import ContainerFiles, EnclosingMount
from node.replication.engine import file_removal
from node.replication.engine.jobs import RemoveFilesJob

SLOT = "shop/db.1"


class Container:
    """Stands in for Podman and the replication process."""

    def __init__(self, volume):
        self.folder = volume / "photos [1]"
        self.folder.mkdir()
        self.mount = EnclosingMount(is_volume=True, source=volume, steps=(self.folder.name,))
        self.is_running = True
        self.context = SimpleNamespace(
            agent=SimpleNamespace(assigned={}),
            podman="",
            has_copies=lambda: False,
            copies=lambda: self,
            staging_folders=set(),
        )

    async def remove_files(self, folder, pattern):
        file_removal.remove_files(
            RemoveFilesJob(folder=str(folder), pattern=pattern, is_dry_run=False)
        )

    async def resolve_copy_destination(self, path):
        return CopyDestinationInfo(is_folder=True), path

    async def mount_of(self, _):
        return self.mount

    async def write(self, folder, parts):
        async for name in parts:
            Path(folder, name.decode()).touch()

    async def run(self, _call, script, *arguments):
        if not self.is_running:
            return "no such container"
        return await asyncio.to_thread(run_script, script, *arguments)

    async def upload(self, names):
        """Upload empty files, whose names an asynchronous generator yields."""
        body = CopyToContainerRequest(slot=SLOT, path=str(self.folder))
        call = RemoteCall(
            name="copy-in",
            body=msgspec.json.encode(body).decode(),
            operators="me",
            context=self.context,
            target_container=SimpleNamespace(id="c", slot=SLOT),
        )
        stream = SimpleNamespace(send=lambda _: asyncio.sleep(0), take=lambda: anext(names, None))
        await copy_handler.copy_into_container(call, stream)

    def names(self):
        return sorted(each.name for each in self.folder.iterdir())


def run_script(script, *arguments):
    """Run a script as a container does, without root's right to ignore modes; return its error."""
    limits = ("setpriv", "--bounding-set=-dac_override") if os.geteuid() == 0 else ()
    command = (*limits, "sh", "-c", script, "sh", *arguments)
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return (done.stdout + done.stderr or "failed") if done.returncode else ""


async def one_file():
    yield b"new"


@pytest.fixture
def container(tmp_path, monkeypatch):
    container = Container(tmp_path)
    for method in ("resolve_copy_destination", "mount_of", "write"):
        monkeypatch.setattr(ContainerFiles, method, getattr(container, method))
    monkeypatch.setattr(copy_handler, "_run", container.run)
    monkeypatch.setattr("os.sync", lambda: None)
    return container


async def test_upload_leaves_nothing_in_the_volume_if_its_container_is_removed(container):
    async def interrupted():
        yield b"half"
        container.is_running = False
        raise RuntimeFailure("no such container")

    with pytest.raises(RuntimeFailure):
        await container.upload(interrupted())
    assert container.names() == []


async def test_upload_removes_abandoned_staging_folders_but_not_one_in_use(container):
    async def overtaken():
        yield b"slow"
        (container.folder / ".tutti-cp-0123abcd/half").mkdir(parents=True)
        (container.folder / ".tutti-cp-mine").mkdir()
        await container.upload(one_file())

    await container.upload(overtaken())
    assert container.names() == [".tutti-cp-mine", "new", "slow"]


async def test_upload_leaves_the_staging_folders_of_a_host_path_alone(container):
    container.mount = msgspec.structs.replace(container.mount, is_volume=False)
    (container.folder / ".tutti-cp-0123abcd").mkdir()
    await container.upload(one_file())
    assert container.names() == [".tutti-cp-0123abcd", "new"]


def stage_tree(staging, content, mode):
    """Create a folder with a file in a subfolder, and give that subfolder a mode."""
    (staging / "odd/ro").mkdir(parents=True)
    (staging / "odd/ro/f").write_text(content)
    (staging / "odd/ro").chmod(mode)
    return staging


def test_read_only_subfolder_can_be_uploaded_twice_and_stays_read_only(tmp_path):
    (tmp_path / "odd").mkdir()
    for content in ("first", "second"):
        staging = stage_tree(tmp_path / "staging", content, 0o555)
        assert run_script(copy_handler.MOVE_SCRIPT, staging, tmp_path) == ""
        assert (tmp_path / "odd/ro/f").read_text() == content
        assert (tmp_path / "odd/ro").stat().st_mode & 0o777 == 0o555


def test_folder_that_is_read_only_just_in_the_container_is_named_and_unchanged(tmp_path):
    stage_tree(tmp_path, "old", 0o555)
    staging = stage_tree(tmp_path / "staging", "new", 0o755)
    assert f"{tmp_path}/odd/ro" in run_script(copy_handler.MOVE_SCRIPT, staging, tmp_path)
    assert (tmp_path / "odd/ro/f").read_text() == "old"


def test_cleanup_removes_a_read_only_subfolder(tmp_path):
    staging = stage_tree(tmp_path / "staging", "new", 0o555)
    run_script(copy_handler.CLEANUP_SCRIPT, staging)
    assert not staging.exists()


async def test_destination_with_a_trailing_slash_must_be_a_folder(tmp_path, monkeypatch):
    def is_folder(_, path):
        return asyncio.to_thread(Path(path).is_dir)

    monkeypatch.setattr(ContainerFiles, "_is_folder", is_folder)
    resolve = ContainerFiles("", "c", SLOT).resolve_copy_destination
    assert await resolve(f"{tmp_path}/new") == (CopyDestinationInfo(), str(tmp_path))
    assert (await resolve(f"{tmp_path}/"))[0].is_folder
    with pytest.raises(ConfigError, match="/new"):
        await resolve(f"{tmp_path}/new/")
