"""What this device keeps to itself, by every name it has here."""

from pathlib import Path

from edge.model import Volume
from node.containers import private_folders
from node.settings import Settings
from tests.support import builders as a


def settings(folder: Path, **changes) -> Settings:
    """Return a device that keeps everything below one folder."""
    socket = f"unix://{folder}/podman/podman.sock"
    for name in ("state", "run", "podman", "srv"):
        (folder / name).mkdir()
    own = {"state": folder / "state", "run": folder / "run", "podman": socket}
    return Settings(**{**own, **changes})


def looking(source: Path | str, target: str = "/look"):
    """Return a deployment that mounts a folder of the device."""
    volume = Volume(source=str(source), target=target)
    return a.deployment(workloads=(a.workload(volumes=(volume,)),))


def test_a_device_knows_its_own_folders(tmp_path):
    """Wherever its settings put them, and Podman's where Podman says."""
    own = private_folders.from_settings(settings(tmp_path))
    for name in ("state/keys.json", "run/secrets", "podman"):
        refused = own.check_document(looking(tmp_path / name))
        assert refused is not None
        assert "workload.web.volumes" in refused.problem
    assert own.check_document(looking(tmp_path / "srv")) is None
    own.add(str(tmp_path / "srv"))
    assert own.check_document(looking(tmp_path / "srv")) is not None


def test_links_are_followed(tmp_path):
    """In what is asked for, and in what is private."""
    own = private_folders.from_settings(settings(tmp_path))
    (tmp_path / "link").symlink_to("run")
    assert own.check_document(looking(tmp_path / "link/secrets")) is not None
    linked = private_folders.from_settings(Settings(run=tmp_path / "link"))
    assert linked.check_document(looking(tmp_path / "run")) is not None


def test_a_socket_among_others_does_not_close_their_folder():
    """/run is everybody's."""
    own = private_folders.from_settings(Settings(podman="unix:///run/podman.sock"))
    assert own.check_document(looking("/run")) is None
    assert own.check_document(looking("/run/podman.sock")) is not None


def test_only_deployments_ask_for_folders(tmp_path):
    """And only with a path."""
    own = private_folders.from_settings(settings(tmp_path))
    assert own.check_document(a.tombstone()) is None
    assert own.check_document(looking("data")) is None


def test_a_parent_is_covered_where_there_is_something_to_cover(tmp_path):
    """By the real names: those are what a container sees."""
    own = private_folders.from_settings(settings(tmp_path))
    (tmp_path / "all").symlink_to(".")
    workload = looking(tmp_path / "all", "/host").workloads[0]
    found = own.masks_for(workload)
    assert found == ("/host/podman", "/host/run", "/host/state")
    (tmp_path / "state").rmdir()
    assert own.masks_for(workload) == ("/host/podman", "/host/run")
    assert own.masks_for(a.workload()) == ()


def test_processes_are_seen_only_by_who_asks_for_them():
    """By /proc/PID/root one reads the secrets of another container of the same user."""
    whole = Volume(source="/", target="/host", read_only=True)
    asked = Volume(source="/proc", target="/host/proc", read_only=True)
    own = private_folders.PrivateFolders()
    assert "/host/proc" in own.masks_for(a.workload(volumes=(whole,)))
    assert "/host/proc" not in own.masks_for(a.workload(volumes=(whole, asked)))
