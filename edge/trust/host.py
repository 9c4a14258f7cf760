"""What of the device itself a workload asks for, who may grant it, what nobody gets.

A container sees its own files, network and kernel rights. Some fields open the device
to it, and with the device everything that others run there: an operator with a scope
signs them only if root said so (`edge.documents.Scope.host`).

Tutti's and Podman's own folders are for no container. Here their usual names are known;
a device knows its own folders, and what its links lead to (`node.containers.private`).
"""

import posixpath
import re
from collections.abc import Callable, Iterable, Iterator

from edge.documents import Deployment, Scope
from edge.model import Workload
from edge.trust.verdict import Refused

FOLDERS = (
    "/etc/tutti",
    "/run/containers",
    "/run/podman",
    "/run/tutti-node",
    "/var/lib/containers",
    "/var/lib/tutti-hub",
    "/var/lib/tutti-node",
)
"""Where Tutti and Podman keep what is theirs, unless they were set up otherwise."""
_RUN = re.compile(r"/var/run(?=/|$)")  # a link to /run since 2011
_PROCESS = re.compile(
    r"/proc/(?:\d+|self|thread-self)/(?:task|root|cwd|exe|fd|map_files)(?:/|$)"
)
"""Links of the kernel's into what a process sees: everything has such a name, too."""
PROCESSES = "/proc"
NAMED_MAX = 64  # characters of a path in a sentence
FolderOf = Callable[[str], str]
"""Takes a path on the device; returns the private folder it is in, "" for none."""
_ADVICE = (
    "root allows it with `edgectl operator add NAME … --host`, or an operator without "
    "a scope deploys it"
)


def folder_of(path: str, folders: Iterable[str] = FOLDERS) -> str:
    """Return the private folder a path is at or below, "" for none."""
    name = usual(path)
    found = (each for each in folders if is_within(name, each))
    return PROCESSES if _PROCESS.match(name) else next(found, "")


def usual(path: str) -> str:
    """Return a path without ``//`` and ``..``, and below /run for /var/run."""
    return _RUN.sub("/run", posixpath.normpath(f"/{path.lstrip('/')}"), count=1)


def is_within(path: str, folder: str) -> bool:
    """Return whether a path is a folder, or below it."""
    return path == folder or path.startswith(f"{folder.rstrip('/')}/")


def is_path(source: str) -> bool:
    """Return whether a volume is a folder of the device, and no named volume."""
    return "/" in source


def overreach(document: Deployment, scopes: Iterable[Scope]) -> Refused | None:
    """Return why operators with these scopes may not sign a deployment today.

    One that reaches the device is enough.
    """
    refused = refusal(document)
    if refused is not None or any(covers(each) for each in scopes):
        return refused
    beyond = next(filter(None, map(problem, document.workloads)), "")
    return Refused(reason="out-of-scope", problem=beyond) if beyond else None


def covers(scope: Scope) -> bool:
    """Return whether a scope reaches the device itself; one without a name does."""
    return scope.host or not scope.name


def problem(workload: Workload) -> str:
    """Return what a scope must not sign without root's word, "" for nothing."""
    asked = next(_asked(workload), "")
    if not asked:
        return ""
    return f"{asked}, which is the device's own and beyond the scope; {_ADVICE}"


def refusal(document: Deployment, private: FolderOf = folder_of) -> Refused | None:
    """Return which volume no operator may sign: a folder of Tutti's or Podman's."""
    for workload in document.workloads:
        for volume in workload.volumes:
            folder = is_path(volume.source) and private(volume.source)
            if folder:
                said = _explain(workload.name, volume.source, folder)
                return Refused(reason="out-of-limits", problem=said)
    return None


def _explain(workload: str, source: str, folder: str) -> str:
    whose = "leads into other processes" if folder == PROCESSES else f"is in {folder}"
    subject = f"workload.{workload}.volumes asks for {_short(source)}, which {whose}"
    return f"{subject}: no container gets Tutti's or Podman's own folders; leave it out"


def _short(text: str) -> str:
    return repr(text[:NAMED_MAX])


def _asked(workload: Workload) -> Iterator[str]:
    """Yield what a workload asks of the device, by the field that says it."""
    security, name = workload.security, f"workload.{workload.name}"
    for volume in workload.volumes:
        if is_path(volume.source):
            yield f"{name}.volumes asks for {_short(volume.source)}"
    for device in workload.devices:
        yield f"{name}.devices asks for {_short(device)}"
    if workload.disk:  # for QEMU's image, which may hold any program
        yield f"{name}.disk asks for '/dev/kvm'"
    if workload.network == "host":
        yield f'{name}.network is "host"'
    for capability in security.capabilities:
        yield f"{name}.security.capabilities asks for {_short(capability)}"
    if security.privileges:
        yield f"{name}.security.privileges is true"
    if not security.seccomp:
        yield f"{name}.security.seccomp is false"
