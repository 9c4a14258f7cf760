"""What Podman is told to create for a replica: hardened unless the operator said less.

Always: every capability dropped, no new privileges, Podman's default seccomp filter, a
limit on processes, bounded logs, no health check of the image's own (Podman would run
it through systemd timers). What weakens one of them is a field of the signed workload.

A container is known by its labels; one without `FLEET_LABEL` of this fleet is not ours.
`digest` says whether a container is still what a workload asks for. It covers what
shapes the container, and not how many there are, where they may run or how they are
probed; nor the revision, so that a deploy that changes one workload leaves the others
alone. It covers the term only where the term is a promise (``strict``). By the same
fields `edge.rollout.replacement` tells ahead of time what a new version replaces.
The body is Podman's own SpecGenerator (libpod API 4.0 and later).
"""

import hashlib
import tarfile
from collections.abc import Iterable, Mapping
from types import MappingProxyType
from typing import Any

import msgspec
from msgspec import Struct

from edge import secret_files
from edge.errors import ConfigError
from edge.model import (
    MIB,
    SIGNALS,
    Resources,
    Tmpfs,
    Ulimit,
    Volume,
    Workload,
)
from edge.names import DeploymentName, Slot, WorkloadName, replica_of
from edge.placement import platforms
from edge.rollout import replacement
from node.containers import secret_mounts
from node.containers.config import config_mounts, run_mounts
from node.containers.logs import log_config
from node.containers.machines import machine_spec
from node.containers.network import joining
from node.containers.network.joining import Joint
from node.containers.replica import Attempt, Replica
from node.device import passthrough
from node.device.passthrough import Known

PREFIX = "tutti"
FLEET_LABEL = f"{PREFIX}.fleet"
SLOT_LABEL = f"{PREFIX}.slot"
DEPLOYMENT_LABEL = f"{PREFIX}.deployment"
WORKLOAD_LABEL = f"{PREFIX}.workload"
REVISION_LABEL = f"{PREFIX}.revision"
TERM_LABEL = f"{PREFIX}.term"
SPEC_LABEL = f"{PREFIX}.spec"
DEVICES_LABEL = f"{PREFIX}.devices"
RUN_LABEL = f"{PREFIX}.run"
ATTEMPT_LABEL = f"{PREFIX}.attempt"

QUICK_REPAIRS = 5
"""Crashes Podman repairs by itself before the daemon rules the pause."""
RENDERING = 1
"""Raised only when containers made by an older version must be made again."""
CPU_PERIOD = 100_000  # microseconds; the kernel's default
CPU_QUOTA_MIN = 1_000  # microseconds; the kernel refuses less
ANYBODY = 0o1777  # writes, and removes what is their own: the mode of /tmp
UNLIMITED = 2**64 - 1  # RLIM_INFINITY
END_OF_ARCHIVE = bytes(2 * tarfile.BLOCKSIZE)
SHARED_MEMORY = 64 * MIB  # as Docker and Podman have it
TELEMETRY_FOLDER = "/run/tutti"
# With z, SELinux lets containers read them.
SECRET_OPTIONS = ("rbind", "ro", "nosuid", "nodev", "noexec", "z")
HANDED_OPTIONS = ("nosuid", "nodev", "z")
# Unless told not to, Podman copies into a tmpfs what it is to cover.
COVER_OPTIONS = ("ro", "nosuid", "nodev", "noexec", "notmpcopyup")


class Host(Struct, frozen=True, kw_only=True):
    """What of this device enters every container."""

    fleet: str
    node: str
    architecture: str
    """As OCI spells it: amd64, arm64, arm."""
    secrets: str
    """The vault's folder."""
    logs: log_config.Folders
    ulimits: tuple[tuple[str, int], ...] = ()
    """The widest limits of processes here: Podman gives those that a workload does not
    name as wide as it likes, and fails where the device has less."""
    unlimited: tuple[str, ...] = ()
    """What the kernel cannot limit here, as in `edge.model.Facts`."""
    published: str = ""
    """The folder of the sockets at which workloads publish their own figures."""
    files: str = ""
    """The folder of the files that manifests bring."""
    handed: str = ""
    """The folder in which steps of workflows hand something on."""
    networks: str = ""
    """The folder of what containers on a cable have as /etc/hosts and such."""


class Labels(Struct, frozen=True, kw_only=True):
    """What the labels of a container of ours say."""

    slot: Slot
    deployment: DeploymentName
    workload: WorkloadName
    version: int
    term: int
    spec: str
    devices: str = ""
    """Which devices it has, as in `node.device.passthrough.numbers`."""


def name(replica: Replica) -> str:
    """Return the container's name: ``tutti-web_web.2_r3``.

    ``_`` and ``.`` are in no deployment's or workload's alphabet, so two replicas
    cannot share a name. It is no hexadecimal word either: Podman takes a name that
    matches nothing for the beginning of an ID.
    """
    part = replica_of(replica.slot).replace("@", "_").replace("~", "__")
    return f"{PREFIX}-{replica.deployment}_{part}_r{replica.version}"


def image_id(replica: Replica, architecture: str) -> str:
    """Return the signed image ID for an architecture, "" if there is none."""
    return next(iter(image_ids(replica, architecture)), "")


def image_ids(replica: Replica, architecture: str) -> tuple[str, ...]:
    """Return the IDs of all that it needs: its image, then a machine's disk."""
    return tuple(platforms.wanted(replica.workload, architecture))


def digest(replica: Replica, host: Host) -> str:
    """Return what `SPEC_LABEL` must say for a container to be kept."""
    shape, is_strict = replacement.shape(replica.workload)
    fence = replica.term if is_strict else 0
    place = [replica.deployment, replica.slot, image_id(replica, host.architecture)]
    if replica.workload.disk:  # a guest gets its secrets when it boots
        place += [*image_ids(replica, host.architecture), replica.secrets]
    elif secret_mounts.variables(replica.workload.secrets.values()):
        place.append(replica.secrets)  # a program reads its variables once
    elif secret_files.readable_paths(replica.workload):
        place.append(replica.secrets)  # as a changed entry of `files` does
    device = [host.fleet, host.node, host.secrets]
    parts = (RENDERING, shape, is_strict, fence, place, device)
    return hashlib.sha256(msgspec.json.encode(parts, order="deterministic")).hexdigest()


def read_labels(labels: Mapping[str, str] | None, fleet: str) -> Labels | None:
    """Return what the labels say, None unless they are whole and of this fleet."""
    if not labels or labels.get(FLEET_LABEL) != fleet:
        return None
    version, term = labels.get(REVISION_LABEL, ""), labels.get(TERM_LABEL, "")
    if not (version.isdecimal() and term.isdecimal() and labels.get(SLOT_LABEL)):
        return None
    return Labels(
        slot=Slot(labels[SLOT_LABEL]),
        deployment=DeploymentName(labels.get(DEPLOYMENT_LABEL, "")),
        workload=WorkloadName(labels.get(WORKLOAD_LABEL, "")),
        version=int(version),
        term=int(term),
        spec=labels.get(SPEC_LABEL, ""),
        devices=labels.get(DEVICES_LABEL, ""),
    )


def read_attempt(labels: Mapping[str, str]) -> Attempt | None:
    """Return which attempt of a run a container was made for, None for no run."""
    run, number = labels.get(RUN_LABEL, ""), labels.get(ATTEMPT_LABEL, "")
    if not run or not number.isdecimal():
        return None
    return Attempt(run=run, number=int(number))


def render(
    replica: Replica,
    host: Host,
    covers: Iterable[str] = (),
    known: Known = MappingProxyType({}),
    joint: Joint | None = None,
) -> dict[str, Any]:
    """Return the body of Podman's create call for a replica.

    ``covers`` are places in it that get an empty folder (`node.containers.covers`),
    ``known`` the devices that it asks for, ``joint`` its cable where this device has
    them. Raises `ConfigError` for what no container can be made of.
    """
    workload = replica.workload
    spec: dict[str, Any] = {
        "name": name(replica),
        # By ID: whoever re-tags an image on this device changes nothing.
        "image": image_id(replica, host.architecture).removeprefix("sha256:"),
        "labels": _labels(replica, host) | _device_label(known),
        "env": dict(workload.env) | _environment(replica, host),
        "init": workload.init,
        "mounts": [
            *_bind_mounts(workload),
            *map(_in_memory, workload.tmpfs),
            *map(_cover, covers),
            *_secret_mounts(replica, host),
            *_telemetry_mount(replica, host),
            *_file_mounts(replica, host),
            *_run_mounts(replica, host),
        ],
        "volumes": _named_volumes(replica),
        "resource_limits": _limits(workload.resources, host),
        "log_configuration": log_config.render(workload.log, name(replica), host.logs),
        "healthconfig": {"Test": ["NONE"]},
        "systemd": "false",
        "stop_timeout": round(workload.stop_after),
    }
    spec |= _process(workload, host) | _security(workload)
    spec |= _restart(replica)
    joined = joining.render(replica, joint)
    merged = {key: _joined(spec.get(key), each) for key, each in joined.items()}
    spec = _with_hardware(spec | merged, workload, known)
    if workload.disk:
        disk = image_ids(replica, host.architecture)[-1]
        return machine_spec.render(spec, workload, disk)
    return spec


def folder(asked: Tmpfs) -> bytes:
    """Return an archive that gives the image's folder the mode asked for in memory.

    runc (1.1) passes the mode on to a folder that the image lacks, and leaves it as it
    is on one that is there: then only root could write to ``/run``.

    Nothing follows its end, as `tarfile` would fill it up: Podman stops reading there,
    and now and then fails with "broken pipe" over what is left.
    """
    entry = tarfile.TarInfo("./")
    entry.type, entry.mode = tarfile.DIRTYPE, asked.mode or ANYBODY
    return entry.tobuf() + END_OF_ARCHIVE


def volume_name(deployment: str, source: str) -> str:
    """Return Podman's name of a deployment's named volume: ``tutti-web_files``.

    Two deployments that both say ``data`` do not share it.
    """
    return f"{PREFIX}-{deployment}_{source}"


def _labels(replica: Replica, host: Host) -> dict[str, str]:
    found = replica.attempt
    run = {RUN_LABEL: found.run, ATTEMPT_LABEL: str(found.number)} if found else {}
    return run | {
        FLEET_LABEL: host.fleet,
        SLOT_LABEL: replica.slot,
        DEPLOYMENT_LABEL: replica.deployment,
        WORKLOAD_LABEL: replica.workload.name,
        REVISION_LABEL: str(replica.version),
        TERM_LABEL: str(replica.term),
        SPEC_LABEL: digest(replica, host),
    }


def _with_hardware(
    spec: dict[str, Any], workload: Workload, known: Known
) -> dict[str, Any]:
    """Add what a container gets of this device, and what lets it read that."""
    hardware = passthrough.render(known if workload.disk else workload.devices, known)
    if workload.security.read_only:
        hardware["mounts"].append(_shared_memory(spec))
    has_binds = any(each["Type"] == "bind" for each in hardware["mounts"])
    if _bind_mounts(workload) or has_binds or workload.telemetry:
        # SELinux keeps containers from files and sockets of the device. To label those
        # anew would take them from the device's own programs.
        hardware["selinux_opts"] = ["disable"]
    return spec | {key: [*spec.get(key, ()), *each] for key, each in hardware.items()}


def _shared_memory(spec: Mapping[str, Any]) -> dict[str, Any]:
    """Return a /dev/shm that can be written to, as Podman before 4.7 left it.

    Databases and browsers need it, and nothing of the image is in it.
    """
    size = f"size={spec.get('shm_size') or SHARED_MEMORY}"
    return {
        "Type": "tmpfs",
        "Source": "tmpfs",
        "Destination": "/dev/shm",  # noqa: S108 - the container's own
        "Options": [
            "rw",
            "nosuid",
            "nodev",
            "noexec",
            "notmpcopyup",
            "mode=1777",
            size,
        ],
    }


def _device_label(known: Known) -> dict[str, str]:
    numbers = passthrough.numbers(known)
    return {DEVICES_LABEL: numbers} if numbers else {}


def _environment(replica: Replica, host: Host) -> dict[str, str]:
    found = replica.attempt
    run = {"EDGE_RUN": found.run, "EDGE_ATTEMPT": str(found.number)} if found else {}
    run |= {"EDGE_TOPIC": replica.message.topic} if replica.message else {}
    return run | {
        "EDGE_NODE": host.node,
        "EDGE_SLOT": replica.slot,
        "EDGE_DEPLOYMENT": replica.deployment,
        "EDGE_REVISION": str(replica.version),
        "EDGE_FENCE": str(replica.term),
    }


def _process(workload: Workload, host: Host) -> dict[str, Any]:
    asked: dict[str, Any] = {
        "command": list(workload.command),
        "entrypoint": list(workload.entrypoint),
        "user": workload.user,
        "work_dir": workload.working_folder,
        "stop_signal": _signal_number(workload.stop_signal),
        "shm_size": workload.shm_size,
        "groups": list(workload.groups),
        "sysctl": dict(workload.sysctls),
        "r_limits": _ulimits(workload, host),
    }
    return {key: value for key, value in asked.items() if value}


def _signal_number(word: str) -> int:
    """Return Linux's number of ``SIGTERM``, ``TERM`` or ``15``; 0 for no word."""
    if word.isdecimal():
        return int(word)
    number = SIGNALS.get(word.removeprefix("SIG"), 0)
    if word and not number:
        known = ", ".join(SIGNALS)
        raise ConfigError(f"cannot stop by signal {word!r}: use one of {known}")
    return number


def _security(workload: Workload) -> dict[str, Any]:
    wanted = workload.security
    # podman-py drops security_opt=["no-new-privileges"] in silence; this is the field
    # the API reads.
    secured: dict[str, Any] = {
        "cap_drop": ["all"],
        "cap_add": [f"CAP_{word.removeprefix('CAP_')}" for word in wanted.capabilities],
        "no_new_privileges": not wanted.privileges,
        "read_only_filesystem": wanted.read_only,
    }
    return (
        secured if wanted.seccomp else secured | {"seccomp_profile_path": "unconfined"}
    )


def _joined(one: Any, other: Any) -> Any:  # noqa: ANN401 - any part of a document
    """Return both lists, both objects, or the one that is there."""
    if one is None:
        return other
    return one | other if isinstance(one, dict) else [*one, *other]


def _restart(replica: Replica) -> dict[str, Any]:
    if replica.is_strict or replica.workload.run:
        return {"restart_policy": "no"}
    return {"restart_policy": "on-failure", "restart_tries": QUICK_REPAIRS}


def _limits(resources: Resources, host: Host) -> dict[str, Any]:
    """Return what the kernel is to hold; other limits than the default are kept.

    With those Podman refuses, and says what is missing. 0 is no limit: left out, Podman
    has one of its own.
    """
    is_counted = "pids" not in host.unlimited or resources.pids != Resources().pids
    limits: dict[str, Any] = {"pids": {"limit": resources.pids if is_counted else 0}}
    if resources.memory:
        # The same for memory and swap: a limit that spills onto flash is none.
        limits["memory"] = {"limit": resources.memory, "swap": resources.memory}
    if resources.cpus:
        # nano_cpus is ignored by the service; quota and period are not.
        quota = max(CPU_QUOTA_MIN, round(resources.cpus * CPU_PERIOD))
        limits["cpu"] = {"quota": quota, "period": CPU_PERIOD}
    return limits


def _bind_mounts(workload: Workload) -> list[dict[str, Any]]:
    paths = [volume for volume in workload.volumes if volume.source.startswith("/")]
    return [
        _mount(volume.source, volume.target, ("rbind", _access(volume)))
        for volume in paths
    ]


def _secret_mounts(replica: Replica, host: Host) -> list[dict[str, Any]]:
    return [
        _mount(
            secret_mounts.place(host.secrets, name(replica), folder),
            folder,
            SECRET_OPTIONS,
        )
        for folder in secret_mounts.folders(replica.workload.secrets.values())
    ]


def telemetry_folder(replica: Replica, host: Host) -> str:
    """Return the folder on the device of the socket for a workload's own figures.

    On disk, not in /run: a container that is started after a power cut mounts it.
    """
    return f"{host.published}/{replica.deployment}/{replica.workload.name}"


def _file_mounts(replica: Replica, host: Host) -> list[dict[str, Any]]:
    targets = replica.workload.files
    places = config_mounts.places(host.files, name(replica), targets)
    return [_mount(place, target, SECRET_OPTIONS) for target, place in places.items()]


def _run_mounts(replica: Replica, host: Host) -> list[dict[str, Any]]:
    found = run_mounts.places(host.handed, replica)
    return [
        _mount(place, target, ("rbind", "rw" if is_written else "ro", *HANDED_OPTIONS))
        for target, (place, is_written) in found.items()
    ]


def _telemetry_mount(replica: Replica, host: Host) -> list[dict[str, Any]]:
    if not replica.workload.telemetry:
        return []
    source = telemetry_folder(replica, host)
    return [_mount(source, TELEMETRY_FOLDER, ("rbind", "ro", "nosuid", "nodev"))]


def _ulimits(workload: Workload, host: Host) -> list[dict[str, Any]]:
    if not workload.ulimits:
        return []  # Podman's own defaults, which a device may have set
    usual = {name: Ulimit(soft=most, hard=most) for name, most in host.ulimits}
    return [
        {
            "type": name,
            "soft": UNLIMITED if each.soft < 0 else each.soft,
            "hard": UNLIMITED if each.hard < 0 else each.hard,
        }
        for name, each in sorted({**usual, **workload.ulimits}.items())
    ]


def _in_memory(folder: Tmpfs) -> dict[str, Any]:
    options = ["rw", "nosuid", "nodev", "notmpcopyup"]
    options += [] if folder.exec else ["noexec"]
    options += [f"size={folder.size}"] if folder.size else []
    options.append(f"mode={folder.mode or ANYBODY:o}")
    return {
        "Type": "tmpfs",
        "Source": "tmpfs",
        "Destination": folder.target,
        "Options": options,
    }


def _cover(place: str) -> dict[str, Any]:
    return {
        "Type": "tmpfs",
        "Source": "tmpfs",
        "Destination": place,
        "Options": list(COVER_OPTIONS),
    }


def _mount(source: str, target: str, options: tuple[str, ...]) -> dict[str, Any]:
    return {
        "Type": "bind",
        "Source": source,
        "Destination": target,
        "Options": list(options),
    }


def _named_volumes(replica: Replica) -> list[dict[str, Any]]:
    return [
        {
            "Name": volume_name(replica.deployment, volume.source),
            "Dest": volume.target,
            "Options": [_access(volume)],
        }
        for volume in replica.workload.volumes
        if not volume.source.startswith("/")
    ]


def _access(volume: Volume) -> str:
    return "ro" if volume.read_only else "rw"
