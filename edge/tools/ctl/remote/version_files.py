"""Finds a backup, a restore point or another version of a volume, and reads its files."""

import posixpath
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from msgspec import Struct

from edge.api.series import DEFAULT_ZONE
from edge.placement.volumes import workloads_owning_volume
from edge.remote.bodies import ListedFile, ReadVersionRequest, VolumeRequest
from edge.runs.schedule import format_local_time
from edge.status import report_texts
from edge.telemetry.export import require_zone
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.tools.ctl.remote import call_client, volumes
from edge.tools.ctl.remote.stream import DeviceStream
from edge.tools.ctl.volumes import version_choice, versions
from edge.tools.ctl.volumes.rows import BackupRow, FleetVolumes, PointRow, VersionRow
from edge.tools.ctl.volumes.version_choice import VersionId, When
from edge.util import decoding
from edge.util.units import MIB

LISTING_BYTES_MAX = 128 * MIB
"""Enough for a folder with a million files."""


class Version(Struct, frozen=True):
    """A version of a volume, with the time zone of its site."""

    row: VersionRow
    zone: str
    current_node: str = ""
    """The device whose workload uses the volume now, if there is exactly one at the site."""

    @property
    def kind(self) -> str:
        return {BackupRow: "backup", PointRow: "restore point"}.get(type(self.row), "version")

    @property
    def local_time(self) -> str:
        return f"{self.format_time(self.row.time)} {self.zone}" if self.row.time else ""

    @property
    def title(self) -> str:
        details = "; ".join(filter(None, (self.local_time, self.row.reason)))
        return f"{self.kind} {self.row.id} of {self.row.name}" + (details and f" ({details})")

    def format_time(self, at: float) -> str:
        try:
            return format_local_time(at, self.zone)
        except OverflowError, ValueError, OSError:  # a file may have any time
            return "?"


def list_versions(fleet: Fleet, listing: FleetVolumes, rows: Sequence[VersionRow]) -> list[Version]:
    """Add the time zone and the device with the current data to each of ``rows``."""
    zones = fleet.hub.list_time_zones()
    sites = {each.name: each.site for each in fleet.snapshot.nodes()}
    users: dict[tuple[str, str, str], list[str]] = {}
    for used in (each for each in listing.volumes if each.used_by):
        users.setdefault((used.deployment, used.volume, sites[used.node]), []).append(used.node)

    def describe(row: VersionRow) -> Version:
        nodes = users.get((row.deployment, row.version_of, sites[row.node]), [])
        zone = zones.get(sites[row.node], DEFAULT_ZONE)
        return Version(row, zone, nodes[0] if len(nodes) == 1 else "")

    return list(map(describe, rows))


def find_version(fleet: Fleet, name: str, wanted: VersionId | When) -> Version:
    """Return the version of ``DEPLOYMENT/VOLUME[@NODE|~SITE]`` that has an ID, or fits a time."""
    volume, listing = volumes.list_named_volume(fleet, name)
    if isinstance(wanted, VersionId):
        row = versions.find_version(listing, volume, wanted.id)
        versions.require_complete(row, f"cannot read {row.name}")
        return list_versions(fleet, listing, [row])[0]
    rows = versions.versions_of(listing, volume)
    volumes.require_found(listing, volume, rows)
    _require_one_owner(fleet, listing, volume)
    zone = list_versions(fleet, listing, rows[:1])[0].zone
    if chosen := version_choice.choose(rows, wanted, require_zone(zone), fleet.now()):
        return list_versions(fleet, listing, [chosen])[0]
    problem = f"cannot find a backup or restore point of {volume.title}"
    if earlier := version_choice.earlier_versions(rows):
        oldest = Version(earlier[-1], zone).title
        raise not_found(f"{problem} from that time or earlier; the oldest is {oldest}")
    raise not_found(f"{problem}; see `edgectl volumes`, and the workload's `backup` table")


def _require_one_owner(fleet: Fleet, listing: FleetVolumes, volume: VolumeRequest) -> None:
    """Raise if a time could select the data of another site or another replica."""
    rows = versions.versions_of(listing, volume)
    nodes = {row.node for row in rows}
    sites = {each.site for each in fleet.snapshot.nodes() if each.name in nodes}
    deployment = fleet.snapshot.deployments().get(volume.deployment)
    owners = workloads_owning_volume(deployment.workloads, volume.volume) if deployment else ()
    users = [row for row in volumes.rows_for_volume(listing.volumes, volume) if row.used_by]
    has_several = len(users) > 1 and not any(each.leader for each in owners)
    if len(sites) > 1 or has_several or listing.unheard:
        choices = version_choice.earlier_versions(rows) or rows
        raise volumes.ambiguous_volume(listing, volume, choices)


def normalise_path(path: str) -> str:
    """Return an absolute path without ``..``, which ends at the volume's root."""
    return posixpath.normpath(f"/{path.lstrip('/')}")


@contextmanager
def open_files(
    fleet: Fleet, row: VersionRow, path: str, call: str = "volume-read"
) -> Iterator[DeviceStream]:
    """Yield the stream of a tar archive with a version's file or folder.

    This has its own call, so that an older device can only refuse it, and never sends live data.
    """
    request = ReadVersionRequest(
        deployment=row.deployment, volume=row.volume, path=path, source=versions.standby_source(row)
    )
    try:
        with call_client.open_call(fleet, row.node, call, request) as stream:
            yield stream
    except CommandExit as error:
        if not report_texts.is_unknown_call_error(str(error)):
            raise
        problem = f"cannot read files of {row.id}: edge-node on {row.node} is older than 0.7.0"
        raise CommandExit(ExitCode.FAILURE, f"{problem}; run `edgectl upgrade`") from error


def list_files(fleet: Fleet, row: VersionRow, path: str) -> list[ListedFile]:
    """Return the entries of a version's folder, or a single file."""
    with open_files(fleet, row, path, "volume-browse") as stream:
        lines = stream.read_all(LISTING_BYTES_MAX, None).splitlines()
    problem = f"cannot read the reply of {row.node}"
    return [decoding.decode(line, ListedFile, problem) for line in lines]
