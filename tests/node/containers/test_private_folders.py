"""The host folders that containers must not see."""

from pathlib import Path

from edge.model import Volume
from node.containers import private_folders
from node.settings import Settings
from tests.support import builders as a


def settings(folder: Path, **changes) -> Settings:
    socket = f"unix://{folder}/podman/podman.sock"
    for name in ("state", "run", "podman", "srv"):
        (folder / name).mkdir()
    private = {"state": folder / "state", "run": folder / "run", "podman": socket}
    return Settings(**{**private, **changes})


def mounting(source: Path | str, target: str = "/look"):
    """Return a deployment that mounts a folder of the device."""
    volume = Volume(source=str(source), target=target)
    return a.deployment(workloads=(a.workload(volumes=(volume,)),))


def test_rejects_mounts_of_configured_and_added_folders(tmp_path):
    private = private_folders.private_folders_from_settings(settings(tmp_path))
    for name in ("state/keys.json", "run/secrets", "podman"):
        refused = private.check_deployment_mounts(mounting(tmp_path / name))
        assert refused is not None
        assert "workload.web.volumes" in refused.problem
    assert private.check_deployment_mounts(mounting(tmp_path / "srv")) is None
    private.add(str(tmp_path / "srv"))
    assert private.check_deployment_mounts(mounting(tmp_path / "srv")) is not None


def test_follows_symlinks_in_mounts_and_settings(tmp_path):
    private = private_folders.private_folders_from_settings(settings(tmp_path))
    (tmp_path / "link").symlink_to("run")
    assert private.check_deployment_mounts(mounting(tmp_path / "link/secrets")) is not None
    linked = private_folders.private_folders_from_settings(Settings(run=tmp_path / "link"))
    assert linked.check_deployment_mounts(mounting(tmp_path / "run")) is not None


def test_socket_in_a_shared_folder_does_not_make_it_private():
    private = private_folders.private_folders_from_settings(
        Settings(podman="unix:///run/podman.sock")
    )
    assert private.check_deployment_mounts(mounting("/run")) is None
    assert private.check_deployment_mounts(mounting("/run/podman.sock")) is not None


def test_checks_only_host_paths_of_deployments(tmp_path):
    private = private_folders.private_folders_from_settings(settings(tmp_path))
    assert private.check_deployment_mounts(a.tombstone()) is None
    assert private.check_deployment_mounts(mounting("data")) is None


def test_parent_mount_masks_existing_private_folders_by_real_path(tmp_path):
    private = private_folders.private_folders_from_settings(settings(tmp_path))
    (tmp_path / "all").symlink_to(".")
    workload = mounting(tmp_path / "all", "/host").workloads[0]
    result = private.masked_paths_for_workload(workload)
    assert result == ("/host/podman", "/host/run", "/host/state")
    (tmp_path / "state").rmdir()
    assert private.masked_paths_for_workload(workload) == ("/host/podman", "/host/run")
    assert private.masked_paths_for_workload(a.workload()) == ()


def test_proc_is_masked_unless_mounted_explicitly():
    """/proc/PID/root exposes the secrets of other containers of the same user."""
    whole = Volume(source="/", target="/host", read_only=True)
    asked = Volume(source="/proc", target="/host/proc", read_only=True)
    private = private_folders.PrivateFolders()
    assert "/host/proc" in private.masked_paths_for_workload(a.workload(volumes=(whole,)))
    assert "/host/proc" not in private.masked_paths_for_workload(a.workload(volumes=(whole, asked)))
