"""Security warnings and notes that `edgectl plan` shows for a workload.

`weakenings` lists every setting that relaxes the hardened defaults. `notes` lists
behaviour that may be unexpected. Each text follows the workload's name: "web: keeps the
capability NET_ADMIN".
"""

from collections.abc import Iterator
from urllib.parse import urlsplit

from edge import folders
from edge.model import Resources, Workload
from edge.util.units import format_exact_duration

DEFAULT_PIDS_LIMIT = Resources().pids
DEFAULT_STANDBY_DEVICES = 2  # `edge.model.Workload.takers`
MAX_LISTED_FILES = 20  # of one folder
ROOT_USERS = ("root", "0")
LOOPBACK_HOSTS = ("localhost", "127.0.0.1", "::1")
PRIORITY_ULIMITS = frozenset({"nice", "rtprio"})


def weakenings(workload: Workload) -> tuple[str, ...]:
    """Return a warning for each setting that is less secure than its default."""
    return (
        *_security(workload),
        *_host_access(workload),
        *_process(workload),
        *_deploy_keys(workload),
    )


def _deploy_keys(workload: Workload) -> list[str]:
    repository = workload.image.reference or "its repository"
    code = "code" if workload.deploy_key_uploads else f"image of {repository}"
    texts = [
        f"deploy key {name} can run any {code} with this workload's secrets and volumes"
        for name in workload.deploy_keys
    ]
    return texts + [
        f"deploy key {name} can replace the files at {path}, including any code among them"
        for path, mount in sorted(workload.image_mounts.items())
        for name in mount.deploy_keys
    ]


def _security(workload: Workload) -> list[str]:
    security = workload.security
    word = "capability" if len(security.capabilities) == 1 else "capabilities"
    capabilities = ", ".join(security.capabilities)
    warnings = [f"keeps the {word} {capabilities}"] if capabilities else []
    if security.root_capabilities:
        warnings.append(f"root in the container keeps {', '.join(security.root_capabilities)}")
    if security.privileges:
        warnings.append("set-uid programs in the container may gain privileges")
    if not security.seccomp:
        warnings.append("may make any system call, because seccomp is off")
    return warnings


def _host_access(workload: Workload) -> list[str]:
    warnings = [f"uses the device's {device}" for device in workload.devices]
    for volume in workload.volumes:
        if volume.source.startswith("/"):
            verb = "reads" if volume.read_only else "reads and writes"
            warnings.append(f"{verb} {volume.source} on the device")
    if workload.network == "host":
        warnings.append("uses the device's network directly, with all its interfaces and ports")
    return warnings


def _process(workload: Workload) -> list[str]:
    warnings = []
    if workload.resources.pids > DEFAULT_PIDS_LIMIT:
        pids = workload.resources.pids
        warnings.append(f"may start {pids} processes and threads (default: {DEFAULT_PIDS_LIMIT})")
    warnings += [
        f"may raise its own priority on the CPU (ulimits.{name})"
        for name in sorted(PRIORITY_ULIMITS & workload.ulimits.keys())
    ]
    if not workload.init:
        warnings.append("runs without an init process, so its image must provide one")
    if workload.user.partition(":")[0] in ROOT_USERS:
        warnings.append("runs as root in the container, overriding the image's user")
    if workload.all_secrets and workload.takers > DEFAULT_STANDBY_DEVICES:
        standbys = f"{workload.takers} standby devices"
        warnings.append(f"up to {standbys} hold its secrets (default: {DEFAULT_STANDBY_DEVICES})")
    return warnings


def notes(workload: Workload, *, is_replicated: bool = False) -> tuple[str, ...]:
    """Return notes on behaviour that the manifest's author may not expect.

    ``is_replicated`` says that another workload's `replicate` key covers this one's volumes.
    """
    texts = []
    folders = sorted({each.source for each in workload.volumes if each.source.startswith("/")})
    if workload.failover != "none" and folders and not (is_replicated or workload.replication):
        texts.append(f"on failover, what is in {', '.join(folders)} stays on the old device")
    if not workload.every and not workload.replicas:
        texts.append("has replicas = 0 and runs nowhere")
    if workload.scale:
        load = f"CPU use is above {workload.scale.cpu} % of `cpus`"
        texts.append(f"scales up to {workload.scale.max} replicas while {load}")
    if workload.busy:
        limit = format_exact_duration(workload.busy.at_most)
        updates = "updates, secret rotations and " if workload.busy.updates else ""
        texts.append(f"can delay {updates}a reboot of its device by up to {limit}")
    if _probes_device(workload):
        advice = 'omit "localhost": "http://:80/", ":80"'
        texts.append(f"its health check asks the device, not the container; {advice}")
    return (*texts, *_mounted_files(workload))


def _mounted_files(workload: Workload) -> Iterator[str]:
    """Yield a line for each folder in `mounts` and one for single files, naming what is signed."""
    single = [*workload.files]
    for target, mount in sorted(workload.mounts.items()):
        if mount.folder is None:
            single.append(target)
            continue
        names = [each.path for each in mount.folder.entries if not each.is_folder]
        names += [folders.describe(mount.folder)] if mount.folder.archive else []
        secrets = (each for each in workload.secrets.values() if each.startswith(f"{target}/"))
        names[:0] = (f"{each.removeprefix(f'{target}/')} (secret)" for each in sorted(secrets))
        more = len(names) - MAX_LISTED_FILES
        listed = ", ".join(names[:MAX_LISTED_FILES]) + (f" and {more} more" if more > 0 else "")
        yield f"mounts {mount.source} at {target}: {listed or 'no files'}"
    if single:
        yield f"mounts the signed, unencrypted files {', '.join(sorted(single))}"


def _probes_device(workload: Workload) -> bool:
    """Return whether a health check targets localhost, which is the device, not the container."""
    health = workload.health
    if health is None or workload.network != "bridge":
        return False
    return urlsplit(health.http or f"//{health.tcp}").hostname in LOOPBACK_HOSTS
