"""Maps each secret's path in a container to its decrypted file in the host's tmpfs.

A bind mount of a *folder* follows a rename, so a new value appears atomically; but it hides what
was in that folder. A folder is therefore mounted only where it hides nothing, and otherwise each
file is mounted alone and rewritten in place. The host layout is the same in both cases: all secrets
under one container folder, even nested ones, share one host folder. Paths here are strings, for a
Linux container on a Linux device.

A target of ``$NAME`` is an environment variable. Podman would save its value on disk, so the secret
is mounted as a file instead, and a shell script exports it before running the program. The shell is
the image's, or the device's (`node.containers.device_shell`).
"""

import re
from collections.abc import Collection, Iterable

from edge.errors import ConfigError
from edge.model import Workload
from edge.secrets import secret_files

SECRET_ENV_VAR_PREFIX = "$"  # noqa: S105 - not a secret
SECRET_ENV_VARS_FOLDER = "/run/tutti-secrets"  # noqa: S105 - not a secret
SHELL = "/bin/sh"
HOST_SHELL_PATH = "/run/tutti-shell"
"""The path in a container at which the copy of the host's shell is mounted."""
SHELL_NAME = "sh"
LOADER_NAME = "ld.so"
HOST_SHELL_MOUNTED_LABEL = "tutti.shell"
"""The label of a container that has the host's shell mounted."""
ROOT_FOLDER = "/"
_READ = 'while IFS= read -r l || [ -n "$l" ]; do printf "%s\\n" "$l"; done'
"""A replacement for cat(1) using only shell builtins, as the image may have no cat."""
_IDENTIFIER = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")


def secret_folders(targets: Iterable[str]) -> tuple[str, ...]:
    """Return the outermost container folders that hold the secret paths in ``targets``.

    ``/`` in the result covers only the files directly in the root folder. Raises `ConfigError` for
    a target that is relative or not normalized.
    """
    parents = {_parent_folder(container_path(target)) for target in targets}
    return tuple(sorted(each for each in parents if not _is_inside(each, parents)))


def host_folder(root: str, container: str, folder: str) -> str:
    """Return the host folder whose secrets are mounted at ``folder`` in a container.

    ``/run/secrets`` of container ``tutti-x`` is ``<root>/tutti-x/run_secrets``. A ``_`` in the
    folder is doubled, so that no two folders get the same host path.
    """
    flat = folder.strip("/").replace("_", "__").replace("/", "_")
    return f"{root}/{container}/{flat or '_root'}"


def host_file_paths(root: str, container: str, targets: Iterable[str]) -> dict[str, str]:
    """Map each secret's target to the path of its file on the host."""
    targets = tuple(targets)
    mounted = secret_folders(targets)
    return {each: _host_path(root, container, container_path(each), mounted) for each in targets}


def secret_files_in_folder(
    root: str, container: str, targets: Collection[str], folder: str
) -> list[tuple[str, str]]:
    """Return (container path, host path) for each secret in one mounted folder."""
    prefix = host_folder(root, container, folder) + "/"
    places = host_file_paths(root, container, targets).items()
    return sorted((container_path(each), path) for each, path in places if path.startswith(prefix))


def folders_that_may_hide_files(workload: Workload) -> tuple[str, ...]:
    """Return the secret folders to look up in the image, as mounting them could hide its files."""
    mounted = secret_folders(workload.secrets.values())
    return tuple(each for each in mounted if not _is_runtime_folder(each))


def folders_needing_file_mounts(
    workload: Workload, in_image: Collection[str], mounts: Iterable[str]
) -> frozenset[str]:
    """Return the secret folders whose files must be mounted singly, so as not to hide others.

    ``in_image`` are the folders that the image has, ``mounts`` the destinations of the
    container's other mounts.
    """
    volumes = {each.target for each in workload.volumes} | workload.mounts.keys()
    inside = {
        *mounts,
        *executable_secret_paths(workload),
        *secret_files.singly_mounted_secret_paths(workload),
    }
    return frozenset(
        folder
        for folder in secret_folders(workload.secrets.values())
        if folder == ROOT_FOLDER
        or folder in in_image
        or any(f"{each}/".startswith(f"{folder}/") for each in inside)
        or (_is_inside(folder, volumes) and not _is_runtime_folder(folder))
    )


def executable_secret_paths(workload: Workload) -> set[str]:
    """Return the secret files that may be executed. The other secrets are mounted ``noexec``."""
    modes = workload.permissions.items()
    return {path for path, each in modes if each.mode & 0o111} & {*workload.secrets.values()}


def secret_env_var_names(targets: Iterable[str]) -> tuple[str, ...]:
    """Return the environment variable names (``$NAME``) among the secrets' ``targets``."""
    prefixed = (each for each in targets if each.startswith(SECRET_ENV_VAR_PREFIX))
    return tuple(sorted(each.removeprefix(SECRET_ENV_VAR_PREFIX) for each in prefixed))


def needs_host_shell_for_env(environment: Collection[str], *, has_shell: bool) -> bool:
    """Return whether the host's shell, not the image's, must export a container's secrets.

    That is needed if the image has no shell, or if a variable name in ``environment`` is not an
    identifier, because dash would drop it. The second case does not apply with LD_PRELOAD, whose
    library may not load into the host's shell.
    """
    is_lossy = not all(map(_IDENTIFIER.fullmatch, environment))
    return not has_shell or (is_lossy and "LD_PRELOAD" not in environment)


def wrap_command_with_secret_env(
    targets: Iterable[str], command: Iterable[str], *, has_device_shell: bool = False
) -> list[str]:
    """Wrap a command in a shell script that first exports the secret variables."""
    names = secret_env_var_names(targets)
    if not names:
        return list(command)
    shell = [SHELL]
    if has_device_shell:
        loader = [f"{HOST_SHELL_PATH}/{LOADER_NAME}", "--library-path", HOST_SHELL_PATH]
        shell = [*loader, f"{HOST_SHELL_PATH}/{SHELL_NAME}"]
    steps = (f"{e}=$({_READ} <{SECRET_ENV_VARS_FOLDER}/{e}) && export {e}" for e in names)
    return [*shell, "-c", f'{" && ".join(steps)} && exec "$@"', "sh", *command]


def _is_runtime_folder(folder: str) -> bool:
    """Return whether a folder is a usual place for secrets, in which images have no files."""
    return folder in {SECRET_ENV_VARS_FOLDER, "/run/secrets", "/var/run/secrets"}


def container_path(target: str) -> str:
    """Return where the file of a secret appears in its container."""
    if target.startswith(SECRET_ENV_VAR_PREFIX):
        return f"{SECRET_ENV_VARS_FOLDER}/{target.removeprefix(SECRET_ENV_VAR_PREFIX)}"
    return target


def _host_path(root: str, container: str, target: str, mounted: tuple[str, ...]) -> str:
    above = next((each for each in mounted if target.startswith(f"{each}/")), "")
    return host_folder(root, container, above) + target.removeprefix(above)


def _parent_folder(target: str) -> str:
    folder, _, file = target.rpartition("/")
    parts = folder.split("/")[1:]
    is_plain = all(word not in {"", ".", ".."} for word in (*parts, file))
    if not (target.startswith("/") and is_plain):
        problem = f"cannot place a secret at {target!r}: name a file in a folder, "
        raise ConfigError(problem + "such as /run/secrets/token")
    return folder or ROOT_FOLDER


def _is_inside(folder: str, others: set[str]) -> bool:
    return any(folder.startswith(f"{other}/") for other in others)
