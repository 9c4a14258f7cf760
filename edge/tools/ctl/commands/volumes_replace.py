"""`volumes promote --from` and `volumes restore --replace`: replace a workload's current data."""

from collections.abc import Collection, Iterator

from msgspec import Struct
from msgspec.structs import replace

from edge.api.nodes import NodeRow, ReplicaRow
from edge.documents import Deployment, schemas
from edge.errors import EdgeError
from edge.model import Workload, conditions
from edge.placement.volumes import all_data_volumes
from edge.remote.bodies import PromoteVolumeRequest, RestoreVolumeRequest, VolumeRequest
from edge.tools.ctl.commands import volumes_promote
from edge.tools.ctl.commands.shared import backups
from edge.tools.ctl.commands.volumes_promote import PreparedPromotion
from edge.tools.ctl.deploy import reattach
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.fleet.snapshot import FleetStatus
from edge.tools.ctl.output import terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.remote import data_holders, volumes
from edge.tools.ctl.remote.data_holders import DataHolder
from edge.tools.ctl.volumes import leader_copies, restored_jobs, users, versions
from edge.tools.ctl.volumes.rows import BackupRow, FleetVolumes, PointRow, VersionRow, VolumeRow
from edge.tools.ctl.waiting.promotion import PromotionTracker
from edge.util.text_utils import join_truncated


class _Unit(Struct, frozen=True, kw_only=True):
    """The workloads whose data is replaced together."""

    deployment: Deployment
    status: FleetStatus
    node: NodeRow
    """The device that has the chosen version."""
    owner: Workload
    workloads: tuple[Workload, ...]
    replicas: tuple[ReplicaRow, ...]
    """The owner's replica comes first; empty if the owner is stopped."""
    slots: tuple[str, ...]
    volumes: frozenset[str]
    holders: tuple[DataHolder, ...]

    @property
    def is_replicated(self) -> bool:
        return any(each.replication for each in self.workloads)

    @property
    def is_held(self) -> bool:
        return any(each.hold for each in self.holders if each.node == self.node.name)

    @property
    def current(self) -> NodeRow | None:
        """Return the device with the data that is replaced, if that is known."""
        names = (
            *(row.node for row in self.replicas[:1]),
            data_holders.online_primary(self.holders),
            *(each.node for each in self.holders if each.is_primary),
        )
        return next((row for name in names for row in self.status.nodes if row.name == name), None)


def prepare_version(
    fleet: Fleet, request: PromoteVolumeRequest, node: str, version: str
) -> PreparedPromotion:
    """Check the promotion of a version and describe its effects, without changing anything."""
    listing = volumes.list_volumes(fleet, [node] if node else [], has_sizes=True)
    row = versions.find_version(listing, request, version)
    request = replace(request, volume=row.version_of)
    problem = f"cannot promote version {version} of {request.title}"
    versions.require_complete(row, problem)
    if isinstance(row, VolumeRow) and row.is_damaged and not request.allow_damaged:
        damage = "its files were changed after the last sync"
        raise CommandExit(ExitCode.FAILURE, f"{problem}: {damage}; --allow-damaged accepts that")
    unit = _find_unit(fleet, request, row.node)
    is_original = not unit.is_replicated or data_holders.online_primary(unit.holders) == row.node
    if isinstance(row, VolumeRow) and row.used_by and is_original and not unit.is_held:
        raise CommandExit(ExitCode.FAILURE, f"{problem}: it is the current version")
    source = versions.promotion_source(listing, row, unit.volumes)
    prepared = _prepare(fleet, replace(request, source=source), unit, problem)
    if not isinstance(row, VolumeRow):
        _require_all_volumes(listing, row, unit, request, problem)
        prepared = _with_repeated_jobs(prepared, unit, row)
    is_in_place = bool(source.volumes) and all(k == v for k, v in source.volumes.items())
    return replace(
        prepared,
        notes=(*_describe_change(fleet, listing, row, unit), *prepared.notes),
        is_reattach=is_in_place
        and bool(prepared.draft)
        and not (unit.is_replicated or unit.holders),
    )


def replace_volume(
    fleet: Fleet, archive: backups.RestoreSource, name: str, *, is_yes: bool
) -> None:
    """Extract an archive into a new version of a volume, and then promote that version."""
    entries = backups.check_archive(archive)
    if not entries:  # any file that begins with zeros is an empty archive
        raise CommandExit(ExitCode.FAILURE, f"cannot restore {archive}: it has no entries")
    volume, node = volumes.parse_reference(name)
    listing = volumes.list_volumes(fleet, [node] if node else [], has_sizes=False)
    row = volumes.find_volume(listing, volume)
    problem = f"cannot replace {row.name}"
    unit = _find_unit(fleet, volume, row.node)
    current = unit.current or unit.node
    if row.is_copy or row.key or current.name != row.node:
        advice = "name the volume and device that the workload uses; see `edgectl volumes`"
        raise CommandExit(ExitCode.FAILURE, f"{problem}: it is not the current version; {advice}")
    request = PromoteVolumeRequest(deployment=volume.deployment, volume=volume.volume)
    prepared = _prepare(fleet, request, unit, problem)
    prepared = _with_repeated_jobs(prepared, unit, None)
    notes = [f"the data in {row.name} will be set aside; it may be newer than {archive}"]
    if others := sorted(unit.volumes - {volume.volume}):
        notes.append(f"the workload's other volumes stay as they are: {join_truncated(others)}")
    volumes_promote.confirm([*notes, *prepared.effects], f"replace {row.name}", is_yes=is_yes)
    upload = RestoreVolumeRequest(
        deployment=volume.deployment,
        volume=volume.volume,
        has_top_folder="." in entries,
        as_new_version=True,
    )
    uploaded = backups.upload_archive(fleet, row.node, upload, archive)
    source = versions.promotion_source(listing, row, unit.volumes)
    source = replace(source, volumes={**source.volumes, volume.volume: uploaded})
    # A job's volume may not exist before its first run.
    request = replace(prepared.request, source=source, allow_empty=not unit.is_held)
    try:
        volumes_promote.promote(fleet, replace(prepared, request=request), None)
    except EdgeError:
        leftover = f'a version of {volume.reference} as "uploaded for a restore"'
        terminal.print_message(f"if `edgectl volumes` lists {leftover}, the archive is not in use")
        raise
    terminal.print_message(f"restored {volume.title} on {row.node} from {archive}")
    backups.end_loss_alert(fleet, volume, row.node)


def _find_unit(fleet: Fleet, volume: VolumeRequest, node_name: str) -> _Unit:
    deployment, status = volumes_promote.fetch_volume_revision(fleet, volume, node_name)
    node = next(row for row in status.nodes if row.name == node_name)
    owner = users.find_owner(deployment, volume, status.nodes)
    workloads = users.unit_workloads(deployment, owner)
    replicas: tuple[ReplicaRow, ...] = ()
    if user := users.find_user(status.replicas, volume, owner, node):
        replicas = users.unit_replicas(status.replicas, workloads, user)
    slots = [row.slot for row in replicas] or [
        users.stopped_slot(volume, e, node) for e in workloads
    ]
    return _Unit(
        deployment=deployment,
        status=status,
        node=node,
        owner=owner,
        workloads=workloads,
        replicas=replicas,
        slots=tuple(sorted(slots)),
        volumes=frozenset(users.unit_volumes(deployment.name, workloads, slots, status.nodes)),
        holders=data_holders.find_holders(fleet, volume, node_name, deployment),
    )


def _prepare(
    fleet: Fleet, request: PromoteVolumeRequest, unit: _Unit, problem: str
) -> PreparedPromotion:
    """Decide whether the data moves to the replica, or the replica to the data."""
    node = unit.node.name
    current = unit.current
    volumes.refuse_outdated_device(unit.status.nodes, node, problem)
    volumes_promote.refuse_sick_device(unit.status.nodes, node, problem)
    volumes_promote.refuse_kept_replicas(unit.status.nodes, unit.slots, problem)
    is_working = current is not None and current.reporting and not current.has_resigned
    data_follows = unit.is_replicated and is_working
    if current and data_follows:
        volumes.refuse_outdated_device(unit.status.nodes, current.name, problem)
        if current.site != unit.node.site:
            why = f"the workload runs at site {current.site}"
            advice = "back the version up, and use `edgectl volumes restore --replace` there"
            raise CommandExit(ExitCode.FAILURE, f"{problem}: {why}; {advice}")
    # UNTIL 0.8.0: 0.6.0 replaces the data without a confirmation.
    can_confirm = unit.node.schema > schemas.OLDEST_SCHEMA
    request = replace(request, slots=unit.slots, awaits_confirmation=can_confirm)
    notes = [
        f"the data on {each.node} is {volumes.describe_hold(each.hold, each.newer_on)}"
        for each in unit.holders
        if each.hold
    ]
    if unit.owner.leader:
        notes.append(leader_copies.REPLACES_OTHERS)
    if all(row.node == node and conditions.is_stopped(row) for row in unit.replicas):
        notes.append(f"{unit.owner.name} is stopped, and stays stopped")
        return PreparedPromotion(request=request, node=node, notes=tuple(notes))
    replica = unit.replicas[0]
    tracker = PromotionTracker.for_unit(unit.workloads, unit.replicas)
    draft = None
    if replica.node == node or (replica.node and data_follows):
        notes.append(f"this restarts {join_truncated(sorted(tracker.moving))} on {replica.node}")
    else:
        tracker.target = node
        notes.append(f"{replica.slot} moves to {node}")
        if unit.owner.failover == "none" or not unit.is_replicated:
            is_restore = request.source is None or request.source.kind in {"point", "backup"}
            draft = reattach.prepare_reassignment(
                fleet, replica.slot, node, problem, repeats_jobs=is_restore
            )
            if is_restore:
                notes.append("run-once jobs run again on the restored data")
    return PreparedPromotion(
        request=request,
        node=node,
        notes=tuple(notes),
        slot=replica.slot,
        is_job=unit.owner.run is not None,
        draft=draft,
        tracker=tracker,
    )


def _require_all_volumes(
    listing: FleetVolumes, row: VersionRow, unit: _Unit, request: PromoteVolumeRequest, problem: str
) -> None:
    """Raise if a backup or restore point lacks a volume. The device finds out only afterwards."""
    present = {each.version_of for each in listing.versions if each.id == row.id}
    excluded = {entry for each in unit.workloads for entry in each.excluded_from_backup}
    missing = sorted(all_data_volumes(unit.workloads) - present - excluded)
    if missing and not request.allow_empty:
        why = f"it lacks volume {join_truncated(missing)}"
        advice = "if that was empty or did not exist yet, add --empty"
        raise CommandExit(ExitCode.FAILURE, f"{problem}: {why}; {advice}")


def _with_repeated_jobs(
    prepared: PreparedPromotion, unit: _Unit, row: BackupRow | PointRow | None
) -> PreparedPromotion:
    """Add the run-once jobs that have run since a version was made; None is an archive.

    A restore point is for undoing a migration, so its jobs are left to the user.
    """
    if prepared.draft:  # its revision repeats them
        return prepared
    restored = {each.name for each in unit.workloads}
    replicas = unit.status.replicas
    revision = restored_jobs.data_revision(row)
    jobs = restored_jobs.find_jobs(unit.deployment, restored, revision, replicas, unit.node)
    if not jobs:
        return prepared
    slots = join_truncated(each.slot for each in jobs)
    if prepared.tracker is None or isinstance(row, PointRow):
        advice = f"if the workloads need that, {volumes_promote.format_job_advice(jobs)}"
        note = f"warning: this data may lack the work of job {slots}; {advice} afterwards"
        return replace(prepared, notes=(*prepared.notes, note))
    note = f"job {slots} runs again on the restored data"
    return replace(prepared, notes=(*prepared.notes, note), jobs=jobs)


def _describe_change(
    fleet: Fleet, listing: FleetVolumes, row: VersionRow, unit: _Unit
) -> tuple[str, ...]:
    """Return which version becomes current, and whether the one that is set aside is newer."""
    current = (unit.current or unit.node).name
    chosen_at = versions.version_time(listing, row.id, unit.volumes)
    members = {each.version_of for each in listing.versions if each.id == row.id} & unit.volumes
    is_sick = (unit.current or unit.node).has_resigned
    if not is_sick and all(each.node != current for each in listing.volumes):
        listing = volumes.list_volumes(fleet, [current], has_sizes=True)
    local = (e for e in listing.volumes if (e.deployment, e.node) == (row.deployment, current))
    present = next((each.id for each in local if not (each.key or each.is_copy)), "")
    current_at = versions.version_time(listing, present, unit.volumes)
    loss = f"the current data on {current} is set aside, not merged; "
    loss += versions.compare_with_current(row, chosen_at, current_at)
    if present == row.id:
        loss = "data on other devices is set aside, not merged; it may be newer"
    names = join_truncated(f"{row.deployment}/{e}" for e in sorted({row.version_of, *members}))
    if isinstance(row, VolumeRow) and row.is_partial:
        names += "; the workload's other volumes stay as they are"
    change = f"{versions.describe_version(row, fleet.now())} replaces {names}"
    return change, loss, *_describe_exclusions(row, unit, members)


def _describe_exclusions(row: VersionRow, unit: _Unit, members: Collection[str]) -> Iterator[str]:
    """Yield notes on what restoring the version ``row`` does to data in ``backup.exclude``.

    An excluded volume that the version lacks stays as it is. Excluded paths within a restored
    volume are set aside with the rest of it. ``members`` are the volumes that the version contains.
    """
    if isinstance(row, VolumeRow):
        return
    excluded = [entry for each in unit.workloads for entry in each.excluded_from_backup]
    if kept := sorted(unit.volumes.intersection(excluded).difference(members)):
        yield f"the excluded volume {', '.join(kept)} stays as it is"
    if paths := [each for each in excluded if each.find("/") > 0]:
        yield f"the version may lack the excluded {', '.join(paths)}; those files are set aside too"
