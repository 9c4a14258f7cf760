"""The console's view of backups and restore points: their list, their folders, and downloads.

Nothing here changes a device. A support key is refused, as it is by devices.
"""

import base64
import posixpath
import tarfile
from collections.abc import Callable, Mapping
from typing import IO, Protocol, cast

from edge import names
from edge.errors import WireError
from edge.remote.bodies import ListedFile
from edge.tools.ctl.fleet import sites
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.tools.ctl.remote import archive, version_files, volumes
from edge.tools.ctl.remote.stream import DeviceStream
from edge.tools.ctl.remote.version_files import Version
from edge.tools.ctl.volumes import version_choice
from edge.tools.ctl.volumes.version_choice import VersionId
from edge.util.text_utils import replace_unprintable
from edge.util.units import KIB, format_size

MESSAGE_BYTES = 256 * KIB


class Page(Protocol):
    """The console's page that has made the request."""

    def send(self, **fields: object) -> None: ...

    def write(self, text: str) -> None: ...

    def is_closed(self) -> bool: ...


def send_versions(fleet: Fleet, slot: str, site: str, page: Page) -> None:
    """Send the backups and restore points of a replica's deployment at its site, newest first."""
    own_node = slot.partition("@")[2]
    at_site = [each.name for each in sites.require_site(fleet.snapshot, site)]
    listing = volumes.list_volumes(fleet, [own_node] if own_node else at_site, has_sizes=False)
    for node, why in listing.unheard.items():
        page.write(f"The versions on {node} are not listed: {why}\n")
    rows = [row for row in listing.versions if row.deployment == names.deployment_of(slot)]
    earlier = version_files.list_versions(fleet, listing, version_choice.earlier_versions(rows))
    if not earlier:
        raise not_found(f"{slot} has no backup or restore point yet")
    page.send(versions=list(map(_describe_version, earlier)))


def _describe_version(version: Version) -> dict[str, str]:
    row = version.row
    label = f"{version.local_time}: {version.kind} {row.id} on {row.node}"
    return {"volume": row.volume, "name": row.name, "id": row.id, "label": label}


def send_folder(fleet: Fleet, query: Mapping[str, str], page: Page) -> None:
    version, path = _find(fleet, query)

    def describe(file: ListedFile) -> dict[str, str]:
        return {
            "name": file.name,
            "label": replace_unprintable(file.name),
            "kind": file.kind,
            "size": format_size(file.size) if file.kind == "file" else file.kind,
            "time": version.format_time(file.modified_at),
        }

    files = version_files.list_files(fleet, version.row, path)
    page.send(folder={"path": path, "files": list(map(describe, files))})


def send_download(fleet: Fleet, query: Mapping[str, str], page: Page) -> None:
    """Send a file, or a folder as a tar archive. The page saves it only after the last message."""
    version, path = _find(fleet, query)
    name = posixpath.basename(path) or version.row.volume
    is_folder = query.get("kind") == "folder"
    pending = bytearray()

    def write(content: bytes, *, is_last: bool = False) -> None:
        pending.extend(content)
        if len(pending) < MESSAGE_BYTES and not is_last:
            return
        if page.is_closed():
            raise CommandExit(ExitCode.FAILURE, "the download was cancelled")
        page.send(content=base64.b64encode(pending).decode())
        pending.clear()

    with version_files.open_files(fleet, version.row, path) as stream:
        (archive.receive if is_folder else _receive_file)(stream, write)
    write(b"", is_last=True)
    page.send(save=f"{name}.tar" if is_folder else name)


def _receive_file(stream: DeviceStream, write: Callable[[bytes], object]) -> None:
    try:
        with tarfile.open(fileobj=cast("IO[bytes]", archive.StreamFile(stream)), mode="r|") as tar:
            member = tar.next()
            if not (member and member.isreg() and (content := tar.extractfile(member))):
                raise WireError("cannot download it: it is not a file")
            while chunk := content.read(archive.BLOCK_SIZE):
                write(chunk)
    except tarfile.TarError as error:
        raise WireError(f"cannot read the archive from the device: {error}") from error
    stream.wait_for_end()


def _find(fleet: Fleet, query: Mapping[str, str]) -> tuple[Version, str]:
    wanted = VersionId(query.get("id", ""))
    version = version_files.find_version(fleet, query.get("name", ""), wanted)
    return version, version_files.normalise_path(query.get("path", ""))
