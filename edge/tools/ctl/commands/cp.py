"""`edgectl cp`: copies files and folders to or from a container or a volume."""

import posixpath
import re
import shlex
from collections.abc import Iterable
from pathlib import Path, PurePosixPath

import click

from edge.api.nodes import ReplicaRow
from edge.remote import bodies
from edge.remote.bodies import CopyDestinationInfo, CopyVolumeRequest
from edge.tools.ctl.commands.shared import backups
from edge.tools.ctl.commands.shared.version_option import version_option
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.options import GlobalOptions, global_options
from edge.tools.ctl.output import terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.remote import archive, call_client, targets, volumes
from edge.tools.ctl.remote.stream import DeviceStream
from edge.tools.ctl.volumes import versions
from edge.tools.ctl.volumes.version_choice import VersionId, When
from edge.util.text_utils import join_truncated
lazy from edge.tools.ctl.remote import version_files

FOLDER_CONTENTS_SUFFIXES = ("/.", "/./")
"""A local source with one of these endings copies only the folder's contents, as in `docker cp`."""
PLAIN_COPY_WARNING = (
    "warning: a plain copy does not keep owners or special permissions; "
    "to back up or move a volume, use --archive"
)
REMOTE_PATH_PATTERN = re.compile(r"([a-z0-9][a-z0-9./@~-]*):(.*)", re.DOTALL)


@click.command()
@click.argument("source")
@click.argument("target")
@click.option(
    "--archive",
    "is_archive",
    is_flag=True,
    help="Save a whole volume to a tar file, or restore it from one or from a folder, with owners, "
    "modes, links and extended attributes.",
)
@click.option(
    "--merge",
    is_flag=True,
    help="With --archive, restore into a volume that has files and is not in use.",
)
@click.option(
    "--exclude",
    multiple=True,
    metavar="NAME",
    help="When copying a local folder, skip the files and folders with this name, at any depth.",
)
@version_option
@global_options
def cp(  # noqa: PLR0913 - one for each option
    opts: GlobalOptions,
    source: str,
    target: str,
    exclude: tuple[str, ...],
    *,
    is_archive: bool,
    merge: bool,
    version: VersionId | When | None,
) -> None:
    """Copy files between this machine and a container or volume.

    Either SOURCE or TARGET must be remote: WORKLOAD:/PATH for a container, or
    volume/DEPLOYMENT/VOLUME[@NODE|~SITE]:/PATH for a volume, which needs no running container.

    With --from, SOURCE is read from a backup or a restore point, and the live data is not touched.
    `edgectl volumes browse` lists what is there. Nothing is written unless everything arrives.

    Folders are copied recursively, and a local FOLDER/. copies only the contents. If TARGET is a
    folder, the copy is placed inside it. A file appears only once it is complete.

    A plain copy does not keep owners. To keep them, use --archive. To back up a volume that is in
    use, run `edgectl volumes backup`.
    """
    start = parse_remote_path(source)
    end = parse_remote_path(target)
    if (start is None) == (end is None):
        raise CommandExit(ExitCode.USAGE, "cannot copy: exactly one path must be WORKLOAD:/PATH")
    if merge and not (is_archive and end):
        raise CommandExit(ExitCode.USAGE, "cannot use --merge except to restore with --archive")
    if exclude and (start or not Path(source).is_dir() or "/" in "".join(exclude)):
        problem = "cannot use --exclude except to copy a local folder"
        raise CommandExit(ExitCode.USAGE, f"{problem}, with a name that has no slash")
    if is_archive and not all(_is_volume(e[0]) and e[1] == "/" for e in (start, end) if e):
        problem = "cannot use --archive except for a whole volume"
        raise CommandExit(ExitCode.USAGE, f"{problem}: write volume/DEPLOYMENT/VOLUME@NODE:/")
    _check_version_source(start, version)
    with open_fleet(opts.context) as fleet:
        if version is not None and start is not None:
            _download_version(fleet, start, version, Path(target), is_archive=is_archive)
        elif is_archive and start is not None:
            backups.save_volume(fleet, start[0], Path(target))
        elif is_archive and end is not None:
            backups.restore_volume(fleet, Path(source), end[0], exclude, merge=merge)
        elif start is not None:
            _download(fleet, *start, Path(target))
        elif end is not None:
            _upload(fleet, source, *end, exclude)


def parse_remote_path(text: str) -> tuple[str, str] | None:
    """Split ``WORKLOAD:/PATH`` into its two parts; return None for a local path."""
    match = REMOTE_PATH_PATTERN.fullmatch(text)
    if match is None or Path(text).exists():
        return None
    if not match[2].startswith("/"):
        problem = f"cannot copy {text!r}: use an absolute path"
        raise CommandExit(ExitCode.USAGE, f"{problem}: {match[1]}:/{match[2]}")
    return match[1], match[2]


def _check_version_source(source: tuple[str, str] | None, version: VersionId | When | None) -> None:
    if version is not None and not (source and _is_volume(source[0])):
        problem = "cannot use --from except to copy from a volume"
        raise CommandExit(ExitCode.USAGE, f"{problem}: write volume/DEPLOYMENT/VOLUME:/PATH")


def _is_volume(name: str) -> bool:
    return (
        name.startswith(volumes.VOLUME_PATH_PREFIX) and name.count("/") > 1
    )  # no workload has two


def _call(fleet: Fleet, name: str, path: str, *, is_in: bool) -> tuple[DeviceStream, str]:
    """Start a copy to or from a device; return its byte stream and a name to show in messages."""
    if _is_volume(name):
        volume, node = volumes.locate_volume(fleet, name)
        copy = CopyVolumeRequest(deployment=volume.deployment, volume=volume.volume, path=path)
        call = "volume-in" if is_in else "volume-out"
        return call_client.open_call(fleet, node, call, copy), f"{volume.title} on {node}"
    rows = call_client.candidate_replicas(fleet, name)
    row = targets.pick_replica(rows, name, is_upload=is_in)
    if is_in and (warning := describe_skipped_replicas(rows, name, row)):
        terminal.print_message(warning)
    call = "copy-in" if is_in else "copy-out"
    body_type = bodies.CopyToContainerRequest if is_in else bodies.CopyFromContainerRequest
    body = body_type(slot=row.slot, path=path)
    return call_client.open_call(fleet, row.node, call, body), f"{row.slot} on {row.node}"


def describe_skipped_replicas(rows: Iterable[ReplicaRow], name: str, chosen: ReplicaRow) -> str:
    """Return a warning if ``name`` also matches replicas that get no upload, or else ""."""
    slots = dict.fromkeys(each.slot for each in targets.matching_replicas(rows, name))
    if not (others := [each for each in slots if each != chosen.slot]):
        return ""
    problem = f"copying only to {chosen.slot}, not to {join_truncated(others)}"
    return f"warning: {problem}; repeat the command with each replica's name"


def _download(fleet: Fleet, remote: str, path: str, target: Path) -> None:
    name = PurePosixPath(posixpath.normpath(path)).name or PurePosixPath(remote).name
    destination = target / name if target.is_dir() else target
    if path.endswith(FOLDER_CONTENTS_SUFFIXES):  # Podman's archive would have no top folder
        path = str(PurePosixPath(path))
    stream, remote_name = _call(fleet, remote, path, is_in=False)
    with stream:
        for skipped in archive.unpack(stream, destination):
            terminal.print_message(f"skipped {skipped}")
        stream.wait_for_end()  # skips the padding of the last tar block
    if _is_volume(remote) and destination.is_dir():
        terminal.print_message(PLAIN_COPY_WARNING)
    terminal.print_message(f"copied {path} from {remote_name} to {destination}")


def _download_version(
    fleet: Fleet,
    source: tuple[str, str],
    wanted: VersionId | When,
    target: Path,
    *,
    is_archive: bool,
) -> None:
    version = version_files.find_version(fleet, source[0], wanted)
    row = version.row
    path = version_files.normalise_path(source[1])
    name = f"{row.deployment}-{row.volume}.tar" if is_archive else posixpath.basename(path)
    destination = target / (name or row.version_of) if target.is_dir() else target
    terminal.print_message(f"reading {version.title}")
    with version_files.open_files(fleet, row, path) as stream:
        if is_archive:
            archive.save(stream, destination)
        else:
            for skipped in archive.unpack_complete(stream, destination):
                terminal.print_message(f"skipped {skipped}")
    terminal.print_message(f"copied {path} to {destination}")
    if path == "/":
        terminal.print_message(f"to replace the live data with it: {versions.promote_command(row)}")
    elif version.current_node:
        local = f"{destination}/." if destination.is_dir() else str(destination)
        live = f"volume/{row.deployment}/{row.version_of}@{version.current_node}:{path}"
        command = shlex.join(("edgectl", "cp", f"./{local}" if local[0] == "-" else local, live))
        terminal.print_message(f"to put it back, overwriting what is there: {command}")


def _upload(
    fleet: Fleet, source_text: str, remote: str, path: str, exclude: tuple[str, ...]
) -> None:
    source = Path(source_text)
    if source.is_dir():  # the device requires a path with a trailing slash to exist
        path = path.rstrip("/") or "/"
    stream, remote_name = _call(fleet, remote, path, is_in=True)
    with stream:
        target = bodies.decode_request_body(stream.take() or b"", CopyDestinationInfo)
        name = source.resolve().name if target.is_folder else PurePosixPath(path).name
        if source_text.endswith(FOLDER_CONTENTS_SUFFIXES) and target.is_folder:
            name = "."
        for skipped in archive.pack(source, name, stream, exclude):
            terminal.print_message(f"skipped {skipped}")
        stream.send_eof()
        stream.wait_for_end()
    if _is_volume(remote) and source.is_dir():
        terminal.print_message(PLAIN_COPY_WARNING)
    terminal.print_message(f"copied {source} to {path} in {remote_name}")
