"""An upload fails if a handover overlaps it, at whichever step that begins."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

import msgspec
import pytest

from edge.errors import ConfigError, RuntimeFailure
from edge.remote.bodies import CopyDestinationInfo, CopyVolumeRequest, RestoreVolumeRequest
from node.remote import copy_handler, upload_guard
from node.remote.call import RemoteCall
from node.remote.podman.archives import ContainerFiles
from node.remote.volumes import helper_containers, volume_copy

SLOT = "shop/db.1"
DATA = {"deployment": "shop", "volume": "data"}
UPLOADS = {
    "volume": (volume_copy.copy_into_volume, CopyVolumeRequest(**DATA, path="/")),
    "restore": (volume_copy.restore_volume, RestoreVolumeRequest(**DATA, has_top_folder=False)),
    "container": (copy_handler.copy_into_container, {"slot": SLOT, "path": "/data"}),
}


class Device:
    """Stands in for the replication code, the operator's stream and Podman."""

    def __init__(self, folder):
        self.folder = folder
        self.moves_at = ""
        self.is_moving = False
        self.has_helper = False
        self.written_folders = []
        workload = SimpleNamespace(volumes=[SimpleNamespace(source="data")])
        self.assigned = {SLOT: SimpleNamespace(deployment="shop", workload=workload)}
        agent = SimpleNamespace(assigned=self.assigned, replica=self.assigned.get)
        agent.blue_replicas = tuple
        self.context = SimpleNamespace(
            agent=agent,
            podman="",
            has_copies=lambda: True,
            copies=lambda: self,
            staging_folders=set(),
        )

    def is_handing_over_volume(self, _):
        return self.is_moving

    is_handing_over_replica = is_handing_over_volume

    async def send(self, _):
        pass

    async def take(self):
        if self.moves_at == "stalled transfer":
            self.is_moving = True
            await asyncio.Event().wait()

    async def write(self, folder, parts):
        async for _ in parts:
            pass
        self.written_folders.append(folder)
        self.is_moving |= self.moves_at == "last write" and "tutti-cp" not in folder
        return 0

    async def mount_of(self, _):
        return SimpleNamespace(source=self.folder, is_volume=False)

    @asynccontextmanager
    async def mount_volume(self, *_, **__):
        self.has_helper = True
        try:
            yield helper_containers.HelperContainer(name="helper")
        finally:
            self.has_helper = False

    async def upload(self, kind):
        serve, body = UPLOADS[kind]
        call = RemoteCall(
            name=kind,
            body=msgspec.json.encode(body).decode(),
            operators="me",
            context=self.context,
            target_container=SimpleNamespace(id="c", slot=SLOT),
        )
        async with asyncio.timeout(20):
            await serve(call, self)


def returning(value):
    async def respond(*_):
        return value

    return respond


@pytest.fixture
def device(tmp_path, monkeypatch):
    device = Device(tmp_path)
    destination = returning((CopyDestinationInfo(is_folder=True), "/data"))
    monkeypatch.setattr(ContainerFiles, "resolve_copy_destination", destination)
    monkeypatch.setattr(ContainerFiles, "write", device.write)
    monkeypatch.setattr(ContainerFiles, "mount_of", device.mount_of)
    monkeypatch.setattr(helper_containers, "mount_volume", device.mount_volume)
    monkeypatch.setattr(helper_containers, "volume_path", returning(None))
    monkeypatch.setattr(copy_handler, "_run", returning("the container has stopped"))
    monkeypatch.setattr("os.sync", lambda: None)
    monkeypatch.setattr(upload_guard, "CHECK_INTERVAL", 0.01)
    return device


@pytest.mark.parametrize("kind", UPLOADS)
@pytest.mark.parametrize("step", ["start", "stalled transfer", "last write"])
async def test_upload_fails_and_releases_the_volume_if_a_handover_begins(device, kind, step):
    await device.upload(kind)
    device.moves_at = step
    device.is_moving = step == "start"
    with pytest.raises(ConfigError, match="repeat"):
        await device.upload(kind)
    assert not device.has_helper


def test_upload_fails_if_the_replica_leaves_without_its_data(device):
    guards = (
        upload_guard.guard_volume(device.context, RestoreVolumeRequest(**DATA)),
        upload_guard.guard_replica(device.context, SLOT),
    )
    device.assigned.clear()
    assert all(each.has_handover() for each in guards)


@pytest.mark.parametrize("kind", UPLOADS)
async def test_upload_to_data_that_no_replica_uses_succeeds(device, kind):
    device.assigned.clear()
    await device.upload(kind)
    assert device.written_folders


async def test_failed_upload_of_a_new_version_names_the_operators_volume(device, monkeypatch):
    removed = []
    store = SimpleNamespace(remove=lambda _, name: removed.append(name))
    monkeypatch.setattr(helper_containers, "volume_store", lambda _: store)
    monkeypatch.setattr(volume_copy, "_create_upload_volume", returning("data-diverged-1000"))
    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(free=-1))
    request = RestoreVolumeRequest(**DATA, as_new_version=True)
    upload = copy_handler.receive_archive(device)
    with pytest.raises(RuntimeFailure, match="shop/data:"):
        await volume_copy.fill_volume(device.context, request, upload, device)
    assert removed == ["data-diverged-1000"]
