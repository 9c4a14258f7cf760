"""Builds the Podman spec of the helper container that runs one restic command."""

from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from edge.model import Security, Workload
from edge.util.units import MIB
from node.containers import container_spec, log_config, secret_mounts
from node.containers.container_spec import SECRET_MOUNT_OPTIONS, HostSettings, bind_mount
from node.containers.network.network_spec import VethAttachment
from node.containers.replica import Replica

HELPER_LABEL = "tutti.backup"
COPY_PATH = "/backup"
CACHE_PATH = "/cache"
TMP_PATH = "/tmp"  # noqa: S108 - a path inside the container
BACKUP_CAPABILITIES = ("DAC_OVERRIDE",)
"""Without it, restic would save no other user's private files."""
RESTORE_CAPABILITIES = ("DAC_OVERRIDE", "CHOWN", "FOWNER", "FSETID")
LOW_MEMORY_ENVIRONMENT = {
    "GOMAXPROCS": "1",
    "GOGC": "20",
    "RESTIC_READ_CONCURRENCY": "1",
    "RESTIC_PACK_SIZE": "4",
}
"""The defaults, which ``backup.env`` can override."""
LOG_BYTES_MAX = 4 * MIB
STOP_TIMEOUT = 3.0
"""Seconds in which an interrupted restic can remove its lock."""
FINISH_TIMEOUT = 8.0  # systemd gives the daemon 10 seconds to stop
OOM_SCORE = 1000
"""Without enough memory, the kernel kills the backup and not a workload."""


class ResticCommand(Struct, frozen=True):
    """One restic command. It must run with ``TZ=UTC``."""

    arguments: tuple[str, ...]
    within: float | None = None
    """Transfers have no limit, because an interrupted one starts again."""
    folder: str = ""
    """The working directory."""
    is_writable: bool = False
    is_interruptible: bool = True
    """If not, a cancelled command has `FINISH_TIMEOUT` to finish."""


class HelperSettings(Struct, frozen=True, kw_only=True):
    """The settings that all restic containers of one backup or restore share."""

    name: str
    replica: Replica
    """Has the result of `helper_workload`."""
    attachment: VethAttachment | None
    cache_folder: str
    log_file: str


def helper_workload(helper: Workload, host_name: str) -> Workload:
    """Return the workload that runs restic. Its files are mounted from memory, like secrets.

    ``host_name`` must be unique, because restic treats a lock with its own host name as local, and
    looks for that lock's process.
    """
    fixed = {"RESTIC_CACHE_DIR": CACHE_PATH, "TMPDIR": TMP_PATH, "TZ": "UTC"}
    return replace(
        helper,
        entrypoint=("restic",),
        user="0:0",
        hostname=host_name,
        env=LOW_MEMORY_ENVIRONMENT | helper.env | fixed,
        secrets=helper.secrets | {path: path for path in helper.files},
        files={},
    )


def command_replica(helper: HelperSettings, command: ResticCommand) -> Replica:
    capabilities = RESTORE_CAPABILITIES if command.is_writable else BACKUP_CAPABILITIES
    workload = replace(
        helper.replica.workload,
        command=command.arguments,
        stop_signal="SIGINT" if command.is_interruptible else "SIGCONT",
        stop_after=STOP_TIMEOUT if command.is_interruptible else FINISH_TIMEOUT,
        working_folder=COPY_PATH if command.folder else "/",
        security=Security(capabilities=capabilities if command.folder else (), read_only=True),
    )
    return replace(helper.replica, workload=workload)


def build_spec(
    helper: HelperSettings, command: ResticCommand, host: HostSettings
) -> dict[str, Any]:
    replica = command_replica(helper, command)
    without_secrets = replace(replica, workload=replace(replica.workload, secrets={}))
    spec = container_spec.build_podman_spec(without_secrets, host, attachment=helper.attachment)
    options = ("nosuid", "nodev", "noexec")
    mounts = [
        *spec["mounts"],
        bind_mount(helper.cache_folder, CACHE_PATH, ("rbind", "rw", *options)),
        container_spec.tmpfs_mount(TMP_PATH, ("rw", *options)),  # packs never reach the flash
    ]
    for folder in secret_mounts.secret_folders(replica.workload.secrets.values()):
        source = secret_mounts.host_folder(host.secrets, helper.name, folder)
        mounts.append(bind_mount(source, folder, SECRET_MOUNT_OPTIONS))
    if command.folder:
        access = "rw" if command.is_writable else "ro"
        mounts.append(bind_mount(command.folder, COPY_PATH, ("rbind", access, *options)))
    log = {"driver": log_config.DRIVER, "size": LOG_BYTES_MAX, "path": helper.log_file}
    return spec | {
        "name": helper.name,
        "labels": {HELPER_LABEL: host.fleet},
        "mounts": mounts,
        "log_configuration": log,
        "restart_policy": "no",
        "restart_tries": None,
        "image_volume_mode": "ignore",
        "oom_score_adj": OOM_SCORE,
        "selinux_opts": ["disable"],  # after relabelling, restic would read every file again
    }
