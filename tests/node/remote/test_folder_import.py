"""Which folders of a device may fill a volume, and that the daemon's unit can read them."""

import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from edge.errors import ConfigError
from node.containers import private_folders
from node.containers.private_folders import PrivateFolders
from node.remote.volumes import folder_import
from tests.support.daemon_rights import as_daemon

READ_ARCHIVE = """
import asyncio, io, pathlib, tarfile
from node.remote.volumes import folder_import
async def read(folder):
    return b"".join([e async for e in folder_import.stream_unchanged_folder(folder, folder)])
archive = tarfile.open(fileobj=io.BytesIO(asyncio.run(read(pathlib.Path(root)))))
print(archive.getmember("./PG_VERSION").uid, archive.extractfile("./PG_VERSION").read().decode())
"""


def resolve(path: Path | str, *, is_unit: bool = False) -> Path:
    context = SimpleNamespace(
        agent=SimpleNamespace(device=SimpleNamespace(name="n1")),
        host=SimpleNamespace(is_unit=is_unit),
        private_folders=PrivateFolders(),
    )
    return folder_import.resolve_folder(context, str(path))


@pytest.mark.parametrize(
    "path", ["/", "/var/lib", "/var/run", "/srv/../etc", "/var/lib/containers/x", "/proc/1", "/dev"]
)
def test_a_private_folder_and_its_parents_are_refused_also_behind_a_link(path, tmp_path):
    (tmp_path / "link").symlink_to(path)
    for each in (path, tmp_path / "link"):
        with pytest.raises(ConfigError, match="belongs to Tutti"):
            resolve(each)


def test_a_mount_of_a_part_of_a_private_folder_is_found(monkeypatch):
    table = (
        "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n"
        "2 1 8:1 /var/lib/tutti-node/documents /srv/a/b rw - ext4 /dev/sda1 rw\n"
        "3 1 8:1 /home/me/clinic /mnt rw - ext4 /dev/sda1 rw\n"
    )
    monkeypatch.setattr(private_folders, "_mountinfo", lambda: table)
    paths = ("/srv", "/srv/a/b/c", "/mnt/xrays", "/var/lib/docker/volumes/x/_data")
    overlaps = [PrivateFolders().overlapping_folder(each) for each in paths]
    assert overlaps == ["/var/lib/tutti-node", "/var/lib/tutti-node", "", ""]


def test_a_folder_that_the_unit_hides_is_refused_with_the_remedy():
    with pytest.raises(ConfigError, match="mount --bind"):
        resolve("/home/me/clinic", is_unit=True)


@pytest.mark.slow
def test_the_capabilities_of_the_unit_suffice_for_the_folder_of_another_user(tmp_path):
    data = tmp_path / "volumes/_data"
    data.mkdir(parents=True)
    (data / "PG_VERSION").write_text("17")
    for path, mode in ((data / "PG_VERSION", 0o600), (data, 0o700), (data.parent, 0o700)):
        path.chmod(mode)
        os.chown(path, 999, 999)
    assert as_daemon(data, READ_ARCHIVE) == "999 17"
