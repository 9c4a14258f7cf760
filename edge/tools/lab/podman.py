"""A separate Podman for each lab machine, configured without touching /etc.

To be independent and to recover from a power loss, each machine has:

* its own root, runroot, tmpdir, network definitions and file locks;
* its own OCI runtime root, set by a wrapper script. conmon's clean-up does not
  pass on ``--runtime-flag``, so it would use the shared root, and a crashed container
  could never restart;
* its own home directory, so that the user's registry passwords and policies do not leak
  in;
* cgroupfs and log files, because a lab has no systemd or journald.
"""

import errno
import json
import os
import shlex
import tempfile
from pathlib import Path

from edge.errors import LabError
from edge.install import oci_hook
from edge.tools.lab import programs
from edge.tools.lab.board import cgroups
from edge.tools.lab.layout import LabLayout, LabMachine
from edge.util import files

SCRIPT_FILE_MODE = 0o755
# Where the host's own hard limits are low, Podman's default of a million is refused.
ULIMITS = ("nofile=1024:1024", "nproc=4096:4096")
ACCEPT_ANY_IMAGE_POLICY = {"default": [{"type": "insecureAcceptAnything"}]}
API_IDLE_TIMEOUT = 5  # seconds, as in Podman's systemd unit
CONTAINER_ID_LENGTH = 64
CONTAINERS_CONF = "containers.conf"
STORAGE_CONF = "storage.conf"
REGISTRIES_CONF = "registries.conf"
PODMAN_ENV_VAR = "EDGE_LAB_PODMAN"
"""For tests and benchmarks: the path of the Podman that a new lab uses instead of the system's."""
OVERRIDE_SCRIPT = """#!/bin/sh
# With this variable, conda-forge's build reads the host's file. Without it, the one in $HOME.
unset CONTAINERS_REGISTRIES_CONF
exec {program} "$@"
"""


def write_config(lab: LabLayout, machine: LabMachine) -> None:
    """Write a machine's Podman configuration. Podman creates its store on first use."""
    runtime = find_oci_runtime()
    driver = _storage_driver(lab)
    # Podman moves conmon, the runtime's parent, out of a board's cgroups.
    rejoin = "".join(cgroups.join_script(machine, "podman", pid) for pid in ("$$", "$PPID"))
    script = f'#!/bin/sh\n{rejoin}exec {runtime} --root {machine.run / "oci"} "$@"\n'
    files.write(machine.runtime, script.encode(), mode=SCRIPT_FILE_MODE)
    folder = machine.podman_config_dir
    files.write(folder / CONTAINERS_CONF, _containers_conf(machine, runtime.name).encode())
    files.write(folder / STORAGE_CONF, _storage_conf(machine, driver).encode())
    registries = f'[[registry]]\nlocation = "{lab.registry}"\ninsecure = true\n'
    files.write(folder / REGISTRIES_CONF, registries.encode())
    policy = folder / ".config" / "containers" / "policy.json"
    files.write(policy, json.dumps(ACCEPT_ANY_IMAGE_POLICY).encode())
    files.write(hooks_dir(machine) / oci_hook.HOOK_FILE_NAME, oci_hook.render_hook_json().encode())
    create_pull_folder(machine)
    if program := os.environ.get(PODMAN_ENV_VAR):
        script = OVERRIDE_SCRIPT.format(program=shlex.quote(program))
        files.write(_override_dir(machine) / "podman", script.encode(), mode=SCRIPT_FILE_MODE)
        if not (link := policy.with_name(REGISTRIES_CONF)).is_symlink():
            link.symlink_to(folder / REGISTRIES_CONF)


def create_pull_folder(machine: LabMachine) -> None:
    """Create the folder for `image_copy_tmp_dir`, which Podman 4.4 and later do not create."""
    try:
        (machine.podman_storage_dir / "tmp").mkdir(parents=True, exist_ok=True)
    except OSError as error:
        if error.errno != errno.ENOKEY:  # a locked store has it already
            raise


def hooks_dir(machine: LabMachine) -> Path:
    """Return the machine's OCI hooks directory."""
    return machine.podman_config_dir / "hooks.d"


def podman_command(machine: LabMachine) -> tuple[str, ...]:
    """Return the command line for Podman on ``machine``, without a subcommand.

    It works from anywhere on the host, as root, with any environment.
    """
    # Not `ip netns exec`, which remounts /sys and hides the cgroups.
    enter = ("nsenter", f"--net={machine.namespace_path}")
    variables = (f"{key}={value}" for key, value in podman_environment(machine).items())
    return (*enter, "env", "--ignore-environment", *variables, *podman_global_args(machine))


def podman_global_args(machine: LabMachine) -> tuple[str, ...]:
    """Return Podman's arguments for a lab machine, without environment or nsenter."""
    root = machine.podman_storage_dir
    runroot = machine.podman_runroot
    return "podman", f"--root={root}", f"--runroot={runroot}", f"--tmpdir={machine.podman_tmpdir}"


def podman_environment(machine: LabMachine) -> dict[str, str]:
    """Return the environment that points Podman at the machine's configuration."""
    return {
        "PATH": f"{_override_dir(machine)}:{programs.SEARCH_PATH}",
        "HOME": str(machine.podman_config_dir),
        "CONTAINERS_CONF": str(machine.podman_config_dir / CONTAINERS_CONF),
        "CONTAINERS_STORAGE_CONF": str(machine.podman_config_dir / STORAGE_CONF),
        "CONTAINERS_REGISTRIES_CONF": str(machine.podman_config_dir / REGISTRIES_CONF),
        # Otherwise each `podman info` searches all of the host's packages for conmon and runc.
        "DPKG_ADMINDIR": str(machine.run / "no-packages"),
    }


def container_ids(machine: LabMachine) -> frozenset[str]:
    """Return the full ids of all containers in the store, running or not."""
    # Use the folder names, not Podman's index, so that this works on a broken store.
    return frozenset(
        folder.name
        for folder in machine.podman_storage_dir.glob("*-containers/*")
        if len(folder.name) == CONTAINER_ID_LENGTH and folder.is_dir()
    )


def find_oci_runtime() -> Path:
    """Return the path of crun on a pure cgroup v2 host, and of runc otherwise.

    crun refuses to run if v1 controllers are mounted next to an empty v2 hierarchy.
    """
    for name in ("crun", "runc") if cgroups.is_v2() else ("runc",):
        if path := programs.find_program(name):
            return Path(path)
    raise LabError("cannot run containers here: install runc (apt-get install runc)")


def _override_dir(machine: LabMachine) -> Path:
    return machine.podman_config_dir / "override"


def _storage_driver(lab: LabLayout) -> str:
    """Return overlay if the lab's file system supports it, and vfs otherwise."""
    lab.folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=lab.folder, prefix=".overlay.") as folder:
        for part in ("lower", "upper", "work", "merged"):
            Path(folder, part).mkdir()
        options = f"lowerdir={folder}/lower,upperdir={folder}/upper,workdir={folder}/work"
        merged = f"{folder}/merged"
        try:
            programs.run_command("mount", "-t", "overlay", "overlay", "-o", options, merged)
        except LabError:
            return "vfs"
        programs.run_command("umount", merged)
        return "overlay"


def _containers_conf(machine: LabMachine, runtime: str) -> str:
    # JSON strings and arrays of strings are also valid TOML.
    return f"""\
[containers]
default_ulimits = {json.dumps(ULIMITS)}
log_driver = "k8s-file"

[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
exit_command_delay = 1
hooks_dir = [{json.dumps(str(hooks_dir(machine)))}]
image_copy_tmp_dir = "storage"
lock_type = "file"
runtime = "{runtime}"

[engine.runtimes]
{runtime} = [{json.dumps(str(machine.runtime))}]

[network]
network_backend = "netavark"
network_config_dir = {json.dumps(str(machine.podman_networks_dir))}
"""


def _storage_conf(machine: LabMachine, driver: str) -> str:
    return f"""\
[storage]
driver = "{driver}"
graphroot = {json.dumps(str(machine.podman_storage_dir))}
runroot = {json.dumps(str(machine.podman_runroot))}
"""
