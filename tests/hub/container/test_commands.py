"""The advice of `edge-hub` commands in the hub's container."""

import pytest

from hub.container import commands
from tests.hub import hub_commands

edge_hub = hub_commands.edge_hub
hub = hub_commands.hub


ROOT_MOUNT = "1 0 0:1 / / ro - overlay overlay rw\n"


@pytest.fixture
def container(tmp_path, monkeypatch):
    monkeypatch.setattr(commands, "MARKER_FILE", tmp_path / "container-image")
    monkeypatch.setattr(commands, "MOUNTINFO_FILE", tmp_path / "mountinfo")
    commands.MARKER_FILE.touch()
    commands.MOUNTINFO_FILE.write_text(ROOT_MOUNT)


@pytest.mark.usefixtures("container")
@pytest.mark.parametrize(
    ("mount", "is_lost"),
    [
        ("/ /elsewhere rw - ext4 /dev/sda1 rw", True),
        ("/ {} rw - tmpfs tmpfs rw", True),
        ("/srv/backup {} rw shared:1 - ext4 /dev/sda1 rw", False),
        ("/backup {} rw - tmpfs tmpfs rw", False),
    ],
)
def test_a_backup_warns_if_it_is_lost_with_the_container(hub, edge_hub, tmp_path, mount, is_lost):
    folder = tmp_path / "my backups"
    folder.mkdir()
    mount = mount.format(str(folder).replace(" ", r"\040"))
    commands.MOUNTINFO_FILE.write_text(f"{ROOT_MOUNT}2 1 0:2 {mount}\n")
    assert ("warning:" in edge_hub(hub, "backup", folder / "hub.backup")) == is_lost


@pytest.mark.usefixtures("container")
def test_a_backup_outside_a_container_does_not_warn(hub, edge_hub, tmp_path):
    commands.MARKER_FILE.unlink()
    assert "warning:" not in edge_hub(hub, "backup", tmp_path / "hub.backup")


@pytest.mark.usefixtures("container")
def test_the_hub_is_started_with_compose(hub, edge_hub, tmp_path):
    edge_hub(hub, "backup", tmp_path / "hub.backup")
    for advice in (
        edge_hub(tmp_path / "new", "init", "--url", "https://hub.example:8443"),
        edge_hub(tmp_path / "restored", "restore", tmp_path / "hub.backup"),
        edge_hub(hub, "rekey", "--yes"),
    ):
        assert "docker compose up" in advice
        assert "edge-hub run" not in advice
        assert "systemctl" not in advice
