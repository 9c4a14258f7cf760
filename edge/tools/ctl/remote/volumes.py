"""Lists a fleet's volumes by querying each device, since only devices know them."""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from edge import names
from edge.api.nodes import NodeRow, ReplicaRow, VolumeStatusRow
from edge.documents import Deployment, schemas
from edge.placement.left_behind import LeftBehindVolume, unused_image_volumes
from edge.remote.bodies import (
    ListVolumesRequest,
    MatchedFiles,
    RemoveFilesRequest,
    VolumeListing,
    VolumeRequest,
)
from edge.status import report_texts
from edge.tools.ctl.fleet import device_rows, sites
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.tools.ctl.remote import call_client, fanout
from edge.tools.ctl.rollout import current_revision
from edge.tools.ctl.volumes import leader_copies
from edge.tools.ctl.volumes.rows import (
    STATE_REASONS,
    BackupRow,
    FleetVolumes,
    PointRow,
    VersionRow,
    VolumeRow,
    backup_rows,
    point_rows,
    volume_rows,
)
from edge.trust import Ledger, authority
from edge.util import decoding
from edge.util.text_utils import join_truncated
from edge.util.units import MIB

VOLUME_PATH_PREFIX = "volume/"
"""The prefix that marks a path in `edgectl cp` as a volume rather than a workload."""

NAME_PATTERN = names.NAME.pattern
VOLUME_REFERENCE_PATTERN = re.compile(
    rf"(?:{VOLUME_PATH_PREFIX})?(?P<of>{NAME_PATTERN})/(?P<volume>{NAME_PATTERN})(?:@(?P<node>{NAME_PATTERN}))?"
)


def parse_reference(text: str) -> tuple[VolumeRequest, str]:
    """Parse ``shop/data@n1`` into volume and device; the device is optional."""
    match = VOLUME_REFERENCE_PATTERN.fullmatch(text)
    if match is None:
        raise CommandExit(ExitCode.USAGE, f"invalid volume {text!r}: write DEPLOYMENT/VOLUME@NODE")
    return VolumeRequest(deployment=match["of"], volume=match["volume"]), match["node"] or ""


def list_volumes(fleet: Fleet, nodes: Collection[str], *, has_sizes: bool) -> FleetVolumes:
    """Return the volumes of these devices, or of all devices that the operator may access."""
    ledger = fleet.snapshot.documents("deployment/")
    fleet.require_full_operator()
    rows = [each for each in fleet.hub.nodes() if each.state != "revoked"]
    if unknown := sorted({*nodes} - {each.name for each in rows}):
        raise not_found(f"cannot find a device {join_truncated(unknown)}; see `edgectl get nodes`")
    own = accessible_devices(fleet, rows)
    if beyond := sorted({*nodes} - own):
        problem = f"cannot query {join_truncated(beyond)}: outside your scope of permissions"
        raise CommandExit(ExitCode.NOT_ALLOWED, problem)
    selected = {*nodes} or own
    offline = selected - {each.name for each in rows if each.reporting}
    body = ListVolumesRequest(has_sizes=has_sizes)
    # A sick device may not answer at all, so it is asked only if the user names it.
    sick = {e.name for e in rows if e.has_resigned and e.name in selected and not nodes}
    asked = sorted(selected - offline - sick)
    result = fanout.query_devices_in_parallel(fleet, asked, "volumes", body)
    result = replace(result, errors={**result.errors, **dict.fromkeys(sick, "it is sick")})
    listing = merge_device_volume_lists(result, offline, ledger, fleet.now())
    listing = mark_held(listing, rows)
    if any(w.leader for each in ledger.deployments.values() for w in each.workloads):
        listing = leader_copies.mark_roles(listing, fleet.hub.replicas())
    if all(each.state != "unused" for each in listing.volumes):
        return listing
    replicas = fleet.hub.replicas()
    effective, _ = current_revision.fetch_all_running(fleet, replicas)
    return mark_left_behind(listing, rows, replicas, ledger, effective)


def accessible_devices(fleet: Fleet, rows: Iterable[NodeRow]) -> set[str]:
    """Return the unrevoked devices within the operator's scope."""
    scope = fleet.local_operator.scope
    members = (each for each in rows if each.state != "revoked")
    return {e.name for e in members if authority.scope_covers_device(scope, e.site, e.labels)}


def list_named_volume(fleet: Fleet, name: str) -> tuple[VolumeRequest, FleetVolumes]:
    """Parse ``DEPLOYMENT/VOLUME[@NODE|~SITE]``, and list the volumes of the devices it names."""
    reference, has_site, site = name.partition("~")
    volume, node = parse_reference(name if "@" in name else reference)
    nodes = [node] if node else []
    if has_site:
        nodes = [each.name for each in sites.require_site(fleet.snapshot, site)]
        if not nodes:
            raise not_found(f"cannot find {volume.title}: site {site} has no device")
    return volume, list_volumes(fleet, nodes, has_sizes=False)


def remove_files(
    fleet: Fleet, node: str, volume: VolumeRequest, pattern: str, *, is_dry_run: bool
) -> MatchedFiles:
    """Delete the matching files of a volume; raise if there are none."""
    request = RemoveFilesRequest(
        deployment=volume.deployment, volume=volume.volume, pattern=pattern, is_dry_run=is_dry_run
    )
    try:
        with call_client.open_call(fleet, node, "volume-remove-files", request) as stream:
            response = stream.read_all(MIB, None)
    except CommandExit as error:
        if not report_texts.is_unknown_call_error(str(error)):
            raise
        advice = "use `edgectl exec`, or deploy a revision that deletes them"
        problem = f"cannot remove files: edge-node on {node} is older than 0.5.0"
        raise CommandExit(error.code, f"{problem}; {advice}") from error
    matches = decoding.decode(response, MatchedFiles, f"cannot read the reply of {node}")
    if not matches.count:
        raise not_found(f"cannot find {pattern!r} in {volume.title} on {node}")
    return matches


def mark_held(listing: FleetVolumes, nodes: Iterable[NodeRow]) -> FleetVolumes:
    """Give the reason for each version from which its device refuses to start."""
    reasons = {
        f"{names.deployment_of(data.slots[0])}/{volume}@{node.name}": describe_hold(
            data.hold, data.newer_on
        )
        for node in nodes
        for data in node.data or ()
        for volume in data.volumes
        if data.hold and data.slots
    }
    rows = (replace(row, reason=reasons.get(row.name, row.reason)) for row in listing.volumes)
    return replace(listing, volumes=tuple(rows))


def describe_hold(hold: str, newer_on: str) -> str:
    """Return why a device does not start a workload from its data."""
    if hold == "vanished":
        return "incomplete: all files of a volume vanished across a boot"
    return f"outdated: {newer_on or 'another device'} has or may have newer data"


def refuse_outdated_device(nodes: Iterable[NodeRow], node: str, problem: str) -> None:
    """Raise if a device is outdated, because it may ignore which version was chosen."""
    if any(row.name == node and schemas.is_outdated(row.schema) for row in nodes):
        why = f"edge-node on {node} is older than {schemas.OLDEST_RELEASE}"
        raise CommandExit(ExitCode.FAILURE, f"{problem}: {why}; run `edgectl upgrade`")


def mark_left_behind(
    listing: FleetVolumes,
    nodes: Sequence[NodeRow],
    replicas: Sequence[ReplicaRow],
    ledger: Ledger,
    effective: Mapping[str, Deployment],
) -> FleetVolumes:
    """Mark as ``left-behind`` each unused volume whose replica moved to another device."""
    views = device_rows.scheduler_views(nodes, ledger)
    assigned = {row.slot for row in replicas if row.wanted}
    unused = unused_image_volumes(effective or ledger.deployments, views, assigned)
    left = dict.fromkeys(unused, STATE_REASONS["left-behind"])
    moved = volumes_of_moved_replicas(listing, nodes, replicas, ledger, effective)
    left |= {each.name: each.reason for each in moved}
    rows = (
        replace(row, state="left-behind", reason=left[row.name])
        if row.state == "unused" and row.name in left
        else row
        for row in listing.volumes
    )
    return replace(listing, volumes=tuple(rows))


def volumes_of_moved_replicas(
    listing: FleetVolumes,
    nodes: Iterable[NodeRow],
    replicas: Iterable[ReplicaRow],
    ledger: Ledger,
    effective: Mapping[str, Deployment],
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
    return device_rows.volumes_of_moved_replicas(complete, replicas, ledger, effective)


def merge_device_volume_lists(
    result: fanout.FanoutResult, offline: Collection[str], ledger: Ledger, now: float
) -> FleetVolumes:
    """Combine the devices' responses into one listing."""
    errors = dict.fromkeys(offline, "it is offline")
    for node, why in result.errors.items():
        errors[node] = why.removeprefix(f"{node}: ").removeprefix("cannot volumes: ")
    rows: list[VolumeRow] = []
    points: list[PointRow] = []
    backups: list[BackupRow] = []
    for node, response in result.responses.items():
        try:
            listed = msgspec.convert(response, VolumeListing)
        except msgspec.ValidationError as error:
            errors[node] = f"cannot parse the response: {error}"
        else:
            received_at = result.received_at.get(node, now)
            rows += volume_rows(listed, node, ledger, received_at)
            points += point_rows(listed, node, received_at)
            backups += backup_rows(listed, node)
    rows.sort(key=lambda each: (each.name, each.is_copy))
    return FleetVolumes(
        volumes=tuple(rows),
        unheard=dict(sorted(errors.items())),
        restore_points=tuple(points),
        backups=tuple(backups),
    )


def rows_for_volume(rows: Iterable[VolumeRow], wanted: VolumeRequest) -> list[VolumeRow]:
    """Return the volumes and copies that have this name."""
    key = (wanted.deployment, wanted.volume)
    return [each for each in rows if (each.deployment, each.volume) == key]


def locate_volume(fleet: Fleet, name: str) -> tuple[VolumeRequest, str]:
    """Return a volume to read or write and its device; raise if the device has only a copy."""
    volume, node, copies = locate_volume_or_copies(fleet, name)
    if copies:
        problem = f"cannot read or write {copies[0].name}: it is a standby's copy"
        advice = f"use the original, or save it with `edgectl volumes backup {copies[0].name} FILE`"
        raise CommandExit(ExitCode.FAILURE, f"{problem}; {advice}")
    return volume, node


def locate_volume_or_copies(fleet: Fleet, name: str) -> tuple[VolumeRequest, str, list[VolumeRow]]:
    """Return a volume, its device, and that device's copies if it has nothing else.

    A name that includes the device may be that of a volume that does not exist yet.
    """
    if "@" not in name:
        volume, listing = list_named_volume(fleet, name)
        row = find_volume(listing, volume)
        return volume, row.node, [row] if row.is_copy else []
    volume, node = parse_reference(name)
    if any(row.name == node and row.data for row in fleet.snapshot.nodes()):
        rows = rows_for_volume(list_volumes(fleet, (node,), has_sizes=False).volumes, volume)
    else:
        rows = []  # the device has no copies, so a remote call is saved
    return volume, node, rows if all(each.is_copy for each in rows) else []


def find_volume(listing: FleetVolumes, wanted: VolumeRequest) -> VolumeRow:
    """Return the named volume; raise unless it is certain that exactly one device has it.

    Copies count only if no device has the volume itself.
    """
    rows = rows_for_volume(listing.volumes, wanted)
    rows = [each for each in rows if not each.is_copy] or rows
    require_found(listing, wanted, rows)
    if len({row.node for row in rows}) > 1 or listing.unheard:
        raise ambiguous_volume(listing, wanted, rows)
    return rows[0]


def require_found(listing: FleetVolumes, wanted: VolumeRequest, rows: Sequence[VersionRow]) -> None:
    """Raise if a volume has no ``rows``; it is only "not found" if all devices have answered."""
    if not rows and listing.unheard:
        raise CommandExit(ExitCode.FAILURE, f"cannot find {wanted.title} ({_unlisted(listing)})")
    if not rows:
        raise not_found(f"cannot find {wanted.title}; see `edgectl volumes`")


def ambiguous_volume(
    listing: FleetVolumes, wanted: VolumeRequest, rows: Iterable[VersionRow]
) -> CommandExit:
    why = "several devices have it"
    if listing.unheard:
        why = f"unreachable devices may have it too ({_unlisted(listing)})"
    problem = f"cannot choose a device for {wanted.title}: {why}"
    choices = join_truncated(dict.fromkeys(row.name for row in rows))
    return CommandExit(ExitCode.USAGE, f"{problem}; name one: {choices}")


def _unlisted(listing: FleetVolumes) -> str:
    errors = (f"{node}: {why}" for node, why in listing.unheard.items())
    return join_truncated(errors, separator="; ")
