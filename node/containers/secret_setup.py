"""Adapts a container's spec to its image, so that its secrets work there.

Two things depend on the image: whether a secret's folder would hide files, and whether
there is a shell to set secret variables.

Calls block; run them in a thread.
"""

from collections.abc import Collection, Mapping
from pathlib import Path
from threading import Lock
from typing import Any

from edge.errors import ConfigError
from node.containers import container_spec, device_shell, secret_mounts, vault
from node.containers.container_spec import EXECUTABLE_MOUNT_OPTIONS, HostSettings
from node.containers.image_paths import ImagePaths
from node.containers.podman_api import PodmanApi
from node.containers.replica import Replica


class SecretSetup:
    """Adds the mounts and entrypoint to a container spec that its secrets need."""

    def __init__(self, api: PodmanApi, host: HostSettings, image_paths: ImagePaths) -> None:
        self._api = api
        self._host = host
        self._image_paths = image_paths
        self._lock = Lock()

    def add_secrets_to_spec(self, spec: dict[str, Any], replica: Replica) -> dict[str, Any]:
        """Return the container spec with the mounts and entrypoint that its secrets need."""
        workload = replica.workload
        if workload.disk or not workload.secrets:
            return spec
        has_variables = bool(secret_mounts.secret_env_var_names(workload.secrets.values()))
        paths = secret_mounts.folders_that_may_hide_files(workload)
        if has_variables:
            paths += (secret_mounts.SHELL,)
        existing = self._image_paths.resolve(spec["image"], paths)
        spec = self._with_file_mounts(spec, replica, existing)
        if not has_variables:
            return spec
        return self._with_variables(spec, replica, existing)

    def _with_file_mounts(
        self, spec: dict[str, Any], replica: Replica, existing: Collection[str]
    ) -> dict[str, Any]:
        """Mount secrets file by file wherever mounting their folder would hide other files."""
        root = self._host.secrets
        name = spec["name"]
        targets = replica.workload.secrets.values()
        folders = {
            secret_mounts.host_folder(root, name, folder): folder
            for folder in secret_mounts.secret_folders(targets)
        }
        others = [e["Destination"] for e in spec["mounts"] if e["Source"] not in folders]
        unmountable = secret_mounts.folders_needing_file_mounts(replica.workload, existing, others)
        executable = secret_mounts.executable_secret_paths(replica.workload)
        mounts = []
        for mount in spec["mounts"]:
            folder = folders.get(mount["Source"])
            if folder not in unmountable:
                mounts.append(mount)
                continue
            for path, source in secret_mounts.secret_files_in_folder(root, name, targets, folder):
                vault.create_empty_secret_file(Path(source))
                options = EXECUTABLE_MOUNT_OPTIONS if path in executable else mount["Options"]
                mounts.append(container_spec.bind_mount(source, path, tuple(options)))
        return spec | {"mounts": mounts}

    def _with_variables(
        self, spec: dict[str, Any], replica: Replica, existing: Collection[str]
    ) -> dict[str, Any]:
        """Wrap the entrypoint in a shell script that exports secrets as environment variables."""
        workload = replica.workload
        image = self._api.get(f"/images/{spec['image']}/json")
        config: Mapping[str, Any] = image.get("Config") or {}
        command = [*workload.entrypoint, *workload.command]
        if not workload.entrypoint:  # an entrypoint also overrides the image's command
            arguments = workload.command or config.get("Cmd") or ()
            command = [*(config.get("Entrypoint") or ()), *arguments]
        if not command:
            raise ConfigError("cannot start the container: its image has no command; set `command`")
        names = [each.partition("=")[0] for each in config.get("Env") or ()]
        has_device_shell = secret_mounts.needs_host_shell_for_env(
            [*names, *spec["env"]], has_shell=secret_mounts.SHELL in existing
        )
        entrypoint = secret_mounts.wrap_command_with_secret_env(
            workload.secrets.values(), command, has_device_shell=has_device_shell
        )
        spec = spec | {"entrypoint": entrypoint, "command": []}
        return self._with_device_shell(spec) if has_device_shell else spec

    def _with_device_shell(self, spec: dict[str, Any]) -> dict[str, Any]:
        folder = Path(self._host.files, "shell")
        with self._lock:
            device_shell.copy_host_shell(folder)
        mount = container_spec.bind_mount(
            str(folder), secret_mounts.HOST_SHELL_PATH, EXECUTABLE_MOUNT_OPTIONS
        )
        labels = spec["labels"] | {secret_mounts.HOST_SHELL_MOUNTED_LABEL: "device"}
        return spec | {"mounts": [*spec["mounts"], mount], "labels": labels}
