"""Where a service keeps and finds its files.

Devices have no folder of a Compose file. A folder that is written to becomes a volume,
empty at first; what is only read, and is short text, comes along as `files`.
"""

import posixpath
import re
import shlex
from collections.abc import Iterator, Mapping
from contextlib import suppress

import msgspec

from edge.compose.document.nodes import Spot
from edge.compose.service import words
from edge.compose.shapes import (
    NEXT,
    ComposeService,
    Left,
    Outcome,
    Remark,
    Taken,
    Volumes,
)
from edge.errors import ManifestError
from edge.manifest.mounts import KERNEL_FOLDERS
from edge.model import FILE_MAX, FILES_MAX

FILES = 32
"""So many files of a folder come along; more are no configuration."""
DOCKERS = ("/var/run/docker.sock", "/run/docker.sock", "/var/lib/docker")
CLOCKS = ("/etc/localtime", "/etc/timezone")
NO_DRIVER = ("", "local", "default")
_SUFFIX = re.compile(r"\.[A-Za-z][A-Za-z0-9]{1,9}\Z")


class Mount(msgspec.Struct, frozen=True, kw_only=True):
    """One entry of ``volumes``."""

    source: str
    target: str
    is_read_only: bool
    at: Spot

    @property
    def is_path(self) -> bool:
        """Return whether it names a file or folder, and no volume."""
        return self.source.startswith(("/", ".", "~"))


def translate(service: ComposeService) -> Iterator[Outcome]:
    """Yield what becomes of volumes, folders in memory and shared memory."""
    fields = service.fields
    for each in fields["volumes"].items() if "volumes" in fields else ():
        if each.is_map and _kind(each) == "tmpfs":
            yield _tmpfs_volume(each)
        else:
            yield from _mount(service, _read(service.name, each))
    for each in fields["tmpfs"].texts() if "tmpfs" in fields else ():
        yield Taken(("tmpfs", NEXT), _tmpfs(each), each)
    if "shm_size" in fields:
        at = fields["shm_size"]
        yield Taken(("shm_size",), words.size(at), at)


def written(services: Mapping[str, Spot]) -> frozenset[str]:
    """Return the folders beside a Compose file that some service writes to.

    Who only reads one of them wants what is written, and no copy from before.
    """
    return frozenset(_beside(e) for _, e in _paths(services) if not e.is_read_only)


def nested(services: Mapping[str, Spot]) -> Iterator[tuple[str, Remark]]:
    """Yield a service and a remark for each folder that is cut out of another one.

    Nothing is lost where nobody writes, or where all who have the outer one mount the
    inner one at its place there.
    """
    mounts: dict[str, list[tuple[str, Mount]]] = {}
    for service, each in _paths(services):
        if not each.source.startswith("/"):
            mounts.setdefault(_beside(each), []).append((service, each))
    for folder, inner in mounts.items():
        places = {(service, each.target) for service, each in inner}
        is_written = not all(each.is_read_only for _, each in inner)
        outer = (
            each
            for above, rest in _above(folder)
            for service, each in mounts.get(above, ())
            if (is_written or not each.is_read_only)
            and (service, posixpath.join(each.target, rest)) not in places
        )
        if found := next(outer, None):
            service, each = inner[0]
            said = f"{each.source} is no part of {found.source} on the device"
            advice = f"to share what is written, mount only {found.source}"
            yield service, Remark(f"{said}; {advice}", each.at)


def _above(folder: str) -> Iterator[tuple[str, str]]:
    """Yield each folder that one is in, the nearest first, with the way from there."""
    above, name = posixpath.split(folder)
    rest = name
    while name not in {"", ".", ".."}:
        yield above or ".", rest
        above, name = posixpath.split(above)
        rest = f"{name}/{rest}"


def _paths(services: Mapping[str, Spot]) -> Iterator[tuple[str, Mount]]:
    """Yield each mount of a file or folder, with its service."""
    for service, at in services.items():
        volumes = at.get("volumes")
        for each in volumes.items() if volumes is not None else ():
            with suppress(ManifestError):  # `translate` has the words for it
                if (mount := _read(service, each)).is_path:
                    yield service, mount


def _beside(mount: Mount) -> str:
    folder = posixpath.dirname(mount.at.node.file)
    return posixpath.normpath(posixpath.join(folder, mount.source))


def _kind(at: Spot) -> str:
    kind = at.get("type")
    return kind.text() if kind is not None else "volume"


def _read(service: str, at: Spot) -> Mount:
    if at.is_map:
        return _long(at)
    parts = at.text().split(":")
    if len(parts) == 1:  # a folder that nobody named
        name = words.name(f"{service}-{parts[0]}")
        target = posixpath.normpath(parts[0])
        return Mount(source=name, target=target, is_read_only=False, at=at)
    options = parts[2].split(",") if len(parts) > 2 else []  # noqa: PLR2004
    if len(parts) > 3 or not parts[0]:  # noqa: PLR2004 - source, target, options
        raise at.wrong('write "name:/path/inside" or "./folder:/path/inside:ro"')
    target = posixpath.normpath(parts[1])
    return Mount(source=parts[0], target=target, is_read_only="ro" in options, at=at)


def _long(at: Spot) -> Mount:
    kind = _kind(at)
    if kind not in {"bind", "volume"}:
        raise at.error(f'cannot mount a {kind}: write "bind" or "volume"')
    source, target = at.get("source"), at.get("target")
    if target is None or source is None:
        raise at.error("cannot mount this without `source` and `target`")
    options = at.get("volume")
    if options is not None and (part := options.get("subpath")) is not None:
        problem = "cannot mount a part of a volume"
        raise part.error(f"{problem}: mount all of it, or a volume of its own")
    is_read_only = (flag := at.get("read_only")) is not None and flag.flag()
    name = source.text()
    if kind == "bind" and not name.startswith(("/", ".", "~")):
        name = f"./{name}"
    target_path = posixpath.normpath(target.text())
    return Mount(source=name, target=target_path, is_read_only=is_read_only, at=at)


def _mount(service: ComposeService, mount: Mount) -> Iterator[Outcome]:
    """Yield what becomes of one mount, by what its source is."""
    source, at = mount.source, mount.at
    if source.startswith(DOCKERS):
        problem = "cannot give it Docker: there is none on a device"
        raise at.error(f"{problem}; leave it out with --without {service.name}")
    if source in CLOCKS or mount.target in CLOCKS:
        yield Left(source, at, "the variable TZ sets the time zone")
    elif mount.target in KERNEL_FOLDERS or mount.target.startswith("/sys/"):
        yield Left(source, at, f"a container has a {mount.target} of its own")
    elif source.startswith("/dev/"):
        name = source if source == mount.target else f"{source}:{mount.target}"
        yield Taken(("devices", NEXT), name, at)
    elif source.startswith("/"):
        yield from _device_path(mount, source)
    elif mount.is_path:
        yield from _folder(service, mount)
    else:
        yield from _volume(service, mount)


def _device_path(mount: Mount, path: str) -> Iterator[Outcome]:
    path = posixpath.normpath(path)
    yield _taken(mount, path)
    said = f"{path} is that of the device, and has to be there"
    yield Remark(f"{said}; for a volume write name:{mount.target}", mount.at)


def _taken(mount: Mount, source: str) -> Taken:
    after = ":ro" if mount.is_read_only else ""
    return Taken(("volumes", NEXT), f"{source}:{mount.target}{after}", mount.at)


def _volume(service: ComposeService, mount: Mount) -> Iterator[Outcome]:
    """Yield a named volume; one that stands for a folder is that folder."""
    declared = service.project.volumes.get(mount.source)
    if declared is not None and declared.is_map:
        options = declared.get("driver_opts")
        driver = declared.get("driver")
        if driver is not None and driver.text() not in NO_DRIVER:
            problem = f"cannot use the driver {driver.shown}"
            raise driver.error(f"{problem}: leave it out, and the device keeps it")
        if options is not None:
            yield from _mounted(mount, options)
            return
        yield from _not_shared(service, mount, declared)
    name = words.name(mount.source)
    yield _taken(mount, name)
    yield Volumes(name, mount.source, mount.at)


def _not_shared(
    service: ComposeService, mount: Mount, declared: Spot
) -> Iterator[Remark]:
    """Yield a remark on a volume that others than this file may have filled."""
    external = declared.get("external")
    if declared.get("name") or (external and (external.is_map or external.flag())):
        said = f"{mount.source} is a volume of this deployment alone, empty at first"
        place = f"{service.project.name}/{service.workload}:{mount.target}"
        yield Remark(
            f"{said}; fill it with: edgectl cp FOLDER/. {shlex.quote(place)}", mount.at
        )


def _mounted(mount: Mount, options: Spot) -> Iterator[Outcome]:
    """Yield a volume that says by options what is mounted."""
    device, kind = options.get("device"), options.get("type")
    word = kind.text() if kind is not None else "none"
    if device is None or word not in {"none", "bind"}:
        problem = f"cannot mount {word} on a device: mount it there yourself"
        raise options.error(f"{problem}, and write its folder, /mnt/x:{mount.target}")
    yield from _device_path(mount, device.text())


def _folder(service: ComposeService, mount: Mount) -> Iterator[Outcome]:
    """Yield what becomes of a file or folder beside the Compose file."""
    source = mount.source
    name = _beside(mount)
    is_unseen = False
    try:
        found = service.project.beside.sizes(name)
    except PermissionError:  # ../data, for example: nobody knows what is in it
        found, is_unseen = None, True
    except OSError as error:
        raise mount.at.wrong(f"{error.strerror or error}; write another") from error
    has_suffix = any(_SUFFIX.search(each) for each in (name, mount.target))
    if (found is None and has_suffix) or (found is not None and "" in found):
        yield from _file(service, name, mount.target, mount.at)
        if not mount.is_read_only:
            yield Remark(f"{source} can only be read there", mount.at)
    elif found and mount.is_read_only and _is_signed(service, name, found):
        for file in sorted(found):
            target = posixpath.join(mount.target, file)
            yield from _file(service, posixpath.join(name, file), target, mount.at)
    else:
        yield from _kept(service, mount, name, is_full=is_unseen or bool(found))


def _file(
    service: ComposeService, name: str, target: str, at: Spot
) -> Iterator[Outcome]:
    """Yield a file that comes along, and say of a script that it is only a text."""
    yield Taken(("files", target), service.project.relative(name), at)
    with suppress(OSError):  # told when it is signed
        if service.project.beside.read(name).startswith(b"#!"):
            advice = f"where it is started, write its shell first: sh {target}"
            yield Remark(f"{target} is not executable; {advice}", at)


def _kept(
    service: ComposeService, mount: Mount, folder: str, *, is_full: bool
) -> Iterator[Outcome]:
    """Yield the volume that stands for a folder."""
    name = words.name(service.project.relative(folder)) or "folder"
    if any(words.name(each) == name for each in service.project.volumes):
        name = words.name(f"{name}-folder")
    # Who is to fill it has to be able to write to it.
    mount = msgspec.structs.replace(mount, is_read_only=False) if is_full else mount
    yield _taken(mount, name)
    yield Volumes(name, folder, mount.at)
    said = f"{mount.source} is the volume {name!r} of the device, empty at first"
    if is_full:
        place = f"{service.project.name}/{service.workload}:{mount.target}"
        said += f"; fill it with: {shlex.join(('edgectl', 'cp', f'{folder}/.', place))}"
    yield Remark(said, mount.at)


def _is_signed(service: ComposeService, name: str, found: Mapping[str, int]) -> bool:
    """Return whether a folder is small text that nobody writes to."""
    if name in service.project.written:
        return False
    if len(found) > FILES or sum(found.values()) > FILES_MAX:
        return False
    if max(found.values()) > FILE_MAX:
        return False
    try:
        for file in found:
            content = service.project.beside.read(posixpath.join(name, file))
            if "\0" in content.decode():
                return False
    except (OSError, UnicodeDecodeError):
        return False
    return True


def _tmpfs_volume(at: Spot) -> Taken:
    target, options = at.get("target"), at.get("tmpfs")
    if target is None:
        raise at.error("cannot mount this without `target`")
    size = options.get("size") if options is not None else None
    after = f":size={words.size(size)}" if size is not None else ""
    return Taken(("tmpfs", NEXT), f"{posixpath.normpath(target.text())}{after}", at)


def _tmpfs(at: Spot) -> str:
    """Return ``/run:size=64m,uid=1000`` as a manifest has it."""
    target, _, options = at.text().partition(":")
    said = dict(each.partition("=")[::2] for each in options.split(",") if each)
    kept = []
    if "size" in said and not said["size"].endswith("%"):
        node = msgspec.structs.replace(at.node, text=said["size"])
        kept.append(f"size={words.size(Spot(node=node, path=at.path))}")
    if "mode" in said and "uid" not in said:  # nobody else could use it otherwise
        kept.append(f"mode={said['mode'][-4:]}")
    kept += ["exec"] if "exec" in said else []
    path = posixpath.normpath(target)
    return f"{path}:{','.join(kept)}" if kept else path
