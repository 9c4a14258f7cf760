"""Lists a fleet's volumes by querying each device, since only devices know them."""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from edge import names, units
from edge.api.nodes import NodeRow, ReplicaRow, VolumeStatusRow
from edge.ctl.fleet import device_rows
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.output import tables
from edge.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.ctl.remote import fanout
from edge.placement import data_moves
from edge.placement.left_behind import LeftBehindVolume, unused_image_volumes
from edge.remote.bodies import ListedVolume, ListVolumesRequest, VolumeListing, VolumeRequest
from edge.text_utils import join_truncated
from edge.trust import Ledger, authority

VOLUME_PATH_PREFIX = "volume/"
"""The prefix that marks a path in `edgectl cp` as a volume rather than a workload."""

NAME_PATTERN = names.NAME.pattern
VOLUME_REFERENCE_PATTERN = re.compile(
    rf"(?:{VOLUME_PATH_PREFIX})?(?P<of>{NAME_PATTERN})/(?P<volume>{NAME_PATTERN})(?:@(?P<node>{NAME_PATTERN}))?"
)


class VolumeRow(Struct, frozen=True, kw_only=True):
    """A volume on one device: a row of `edgectl volumes -o json`."""

    deployment: str
    volume: str
    node: str
    size: int | None
    """The volume's size in bytes, or None if it was not measured."""
    state: str
    """``in-use``, ``unused``, ``left-behind`` (replica moved), ``orphaned`` (no deployment),
    ``copy`` (on a standby) or ``diverged`` (replaced by another device's data).
    """
    used_by: tuple[str, ...]
    scope: str
    """The permission scope that owns the volume. Unrestricted operators also have access."""
    age: float | None = None
    """Seconds since a copy's snapshot; None if that is unknown, and for other volumes."""
    is_incomplete: bool = False
    """Whether a copy's first sync has not finished."""
    is_damaged: bool = False
    """Whether the last check found that a copy's files were changed after its last sync."""

    @property
    def is_copy(self) -> bool:
        return self.state == "copy"

    @property
    def name(self) -> str:
        """Return the name that commands accept: ``DEPLOYMENT/VOLUME@NODE``."""
        return f"{self.deployment}/{self.volume}@{self.node}"


class FleetVolumes(Struct, frozen=True, kw_only=True):
    """The volumes of a fleet's devices, and an error for each device that did not answer."""

    volumes: tuple[VolumeRow, ...]
    unheard: Mapping[str, str]


def parse_reference(text: str) -> tuple[VolumeRequest, str]:
    """Parse ``shop/data@n1`` into volume and device; the device is optional."""
    match = VOLUME_REFERENCE_PATTERN.fullmatch(text)
    if match is None:
        raise CommandExit(ExitCode.USAGE, f"invalid volume {text!r}: write DEPLOYMENT/VOLUME@NODE")
    return VolumeRequest(deployment=match["of"], volume=match["volume"]), match["node"] or ""


def list_volumes(fleet: Fleet, nodes: Collection[str], *, has_sizes: bool) -> FleetVolumes:
    """Return the volumes of these devices, or of all devices that the operator may access."""
    fleet.refresh_keys_and_documents("deployment/")
    fleet.require_full_operator()
    rows = [each for each in fleet.hub.nodes() if each.state != "revoked"]
    if unknown := sorted({*nodes} - {each.name for each in rows}):
        raise not_found(f"cannot find a device {join_truncated(unknown)}; see `edgectl get nodes`")
    scope = fleet.local_operator.scope
    own = {e.name for e in rows if authority.scope_covers_device(scope, e.site, e.labels)}
    if beyond := sorted({*nodes} - own):
        problem = f"cannot query {join_truncated(beyond)}: outside your scope of permissions"
        raise CommandExit(ExitCode.NOT_ALLOWED, problem)
    selected = {*nodes} or own
    offline = selected - {each.name for each in rows if each.reporting}
    body = ListVolumesRequest(has_sizes=has_sizes)
    result = fanout.query_devices_in_parallel(fleet, sorted(selected - offline), "volumes", body)
    listing = merge_device_volume_lists(result, offline, fleet.ledger)
    if all(each.state != "unused" for each in listing.volumes):
        return listing
    return mark_left_behind(listing, rows, fleet.hub.replicas(), fleet.ledger)


def mark_left_behind(
    listing: FleetVolumes, nodes: Sequence[NodeRow], replicas: Sequence[ReplicaRow], ledger: Ledger
) -> FleetVolumes:
    """Mark as ``left-behind`` each unused volume whose replica moved to another device."""
    left = {each.name for each in volumes_of_moved_replicas(listing, nodes, replicas, ledger)}
    views = device_rows.scheduler_views(nodes, ledger)
    left.update(unused_image_volumes(ledger.deployments, views))
    rows = (
        replace(row, state="left-behind") if row.state == "unused" and row.name in left else row
        for row in listing.volumes
    )
    return replace(listing, volumes=tuple(rows))


def volumes_of_moved_replicas(
    listing: FleetVolumes, nodes: Iterable[NodeRow], replicas: Iterable[ReplicaRow], ledger: Ledger
) -> tuple[LeftBehindVolume, ...]:
    """Return the volumes whose replica has moved to another device.

    An older edge-node omits its volumes from its status, so ``listing`` is used for such devices.
    """
    by_node: dict[str, list[VolumeStatusRow]] = {}
    for row in listing.volumes:
        volume = VolumeStatusRow(deployment=row.deployment, volume=row.volume)
        by_node.setdefault(row.node, []).append(volume)
    complete = (
        replace(node, volumes=tuple(by_node.get(node.name, ()))) if node.volumes is None else node
        for node in nodes
    )
    return device_rows.volumes_of_moved_replicas(complete, replicas, ledger)


def merge_device_volume_lists(
    result: fanout.FanoutResult, offline: Collection[str], ledger: Ledger
) -> FleetVolumes:
    """Combine the devices' responses into one listing."""
    errors = dict.fromkeys(offline, "it is offline")
    for node, why in result.errors.items():
        errors[node] = why.removeprefix(f"{node}: ").removeprefix("cannot volumes: ")
    rows: list[VolumeRow] = []
    for node, response in result.responses.items():
        try:
            volumes = msgspec.convert(response, VolumeListing).volumes
        except msgspec.ValidationError as error:
            errors[node] = f"cannot parse the response: {error}"
        else:
            rows += [_row(each, node, ledger) for each in volumes]
    rows.sort(key=lambda each: (each.name, each.is_copy))
    return FleetVolumes(volumes=tuple(rows), unheard=dict(sorted(errors.items())))


def _row(volume: ListedVolume, node: str, ledger: Ledger) -> VolumeRow:
    return VolumeRow(
        deployment=volume.deployment,
        volume=volume.volume,
        node=node,
        size=volume.size,
        state=_state(volume, ledger),
        used_by=volume.used_by,
        scope=ledger.owner(f"deployment/{volume.deployment}") or "",
        age=volume.age,
        is_incomplete=volume.is_incomplete,
        is_damaged=volume.is_damaged,
    )


def _state(volume: ListedVolume, ledger: Ledger) -> str:
    if volume.is_copy:
        return "copy"
    if volume.used_by:
        return "in-use"
    if data_moves.is_diverged_volume(volume.volume):
        return "diverged"
    return "unused" if volume.deployment in ledger.deployments else "orphaned"


def rows_for_volume(rows: Iterable[VolumeRow], wanted: VolumeRequest) -> list[VolumeRow]:
    """Return the volumes and copies that have this name."""
    key = (wanted.deployment, wanted.volume)
    return [each for each in rows if (each.deployment, each.volume) == key]


def locate_volume(fleet: Fleet, name: str) -> tuple[VolumeRequest, str]:
    """Return a volume to read or write and its device; raise if the device has only a copy.

    A name that includes the device may be that of a volume that does not exist yet.
    """
    volume, node = parse_reference(name)
    if not node:
        rows = [find_volume(list_volumes(fleet, (), has_sizes=False), volume)]
    elif any(row.name == node and row.data for row in fleet.hub.nodes()):
        rows = rows_for_volume(list_volumes(fleet, (node,), has_sizes=False).volumes, volume)
    else:
        rows = []  # the device has no copies, so a remote call is saved
    if rows and all(each.is_copy for each in rows):
        problem = f"cannot read or write {rows[0].name}: it is a standby's copy"
        advice = f"use the original, or first run `edgectl volumes promote {rows[0].name}`"
        raise CommandExit(ExitCode.FAILURE, f"{problem}; {advice}")
    return volume, node or rows[0].node


def find_volume(listing: FleetVolumes, wanted: VolumeRequest) -> VolumeRow:
    """Return the named volume; raise unless it is certain that exactly one device has it.

    Copies count only if no device has the volume itself.
    """
    rows = rows_for_volume(listing.volumes, wanted)
    rows = [each for each in rows if not each.is_copy] or rows
    errors = (f"{node}: {why}" for node, why in listing.unheard.items())
    unlisted = join_truncated(errors, separator="; ")
    if not rows and unlisted:
        raise CommandExit(ExitCode.FAILURE, f"cannot find {wanted.title} ({unlisted})")
    if not rows:
        raise not_found(f"cannot find {wanted.title}; see `edgectl volumes`")
    if len(rows) > 1 or unlisted:
        why = (
            f"unreachable devices may have it too ({unlisted})"
            if unlisted
            else "several devices have it"
        )
        problem = f"cannot choose a device for {wanted.title}: {why}"
        choices = join_truncated(row.name for row in rows)
        raise CommandExit(ExitCode.USAGE, f"{problem}; name one: {choices}")
    return rows[0]


def format_volume_size(row: VolumeRow) -> str:
    return "unknown" if row.size is None else units.format_size(row.size)


def format_volumes(listing: FleetVolumes) -> str:
    """Format the table of `edgectl volumes`."""
    rows = []
    for row in listing.volumes:
        name, size = f"{row.deployment}/{row.volume}", format_volume_size(row)
        used_by = join_truncated(row.used_by)
        rows.append((name, row.node, size, row.state, _format_age(row), used_by, row.scope))
    return tables.format_table(("VOLUME", "NODE", "SIZE", "STATE", "AGE", "USED BY", "SCOPE"), rows)


def _format_age(row: VolumeRow) -> str:
    if row.is_damaged:
        return "damaged"
    if row.age is None:
        return "incomplete" if row.is_incomplete else "unknown" if row.is_copy else ""
    return tables.format_age(1.0, 1.0 + row.age)  # a time of 0 would mean "never"
