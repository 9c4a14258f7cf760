"""Saves a whole volume as a tar archive, and restores one, with owners, modes and links."""

import posixpath
import threading
from pathlib import Path

from msgspec import Struct, structs

from edge.model import conditions
from edge.model.replication import XATTRS_FEATURE
from edge.placement.volumes import workloads_owning_volume
from edge.remote.bodies import (
    BackUpVolumeRequest,
    ImportFolderRequest,
    RestoreVolumeRequest,
    VolumeRequest,
)
from edge.status import report_texts
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output import terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.remote import archive, call_client, data_holders, volumes
from edge.tools.ctl.volumes import versions
from edge.tools.ctl.volumes.rows import BackupRow, VersionRow, VolumeRow
from edge.util.text_utils import join_truncated
from edge.util.units import KIB

NOTICE_DELAY = 5.0  # seconds
SLOW = "this takes a while if the volume is large, or the device's disk is full"


class DeviceFolder(Struct, frozen=True):
    """A folder on the device whose volume it fills."""

    path: str

    def __str__(self) -> str:
        return f"the device's folder {self.path}"


type RestoreSource = Path | DeviceFolder
"""A `Path` is a tar file or a folder on this machine."""


def back_up_volume(fleet: Fleet, name: str, target: Path | None, version: str | None) -> None:
    """Save a crash-consistent snapshot of a volume to a file, or to stdout if there is none."""
    fleet.operator_key  # noqa: B018 - asks for its passphrase before the notice
    notice = threading.Timer(NOTICE_DELAY, terminal.print_message, [f"backing up {name}: {SLOW}"])
    notice.start()
    try:
        _back_up(fleet, name, target, version)
    finally:
        notice.cancel()


def _back_up(fleet: Fleet, name: str, target: Path | None, version: str | None) -> None:
    volume, node = _locate_backup_source(fleet, name, version)
    target = target and _archive_path(volume, target)
    try:
        with call_client.open_call(fleet, node, "volume-backup", volume) as stream:
            if target is None:
                archive.receive(stream, terminal.write)
            else:
                archive.save(stream, target)
    except CommandExit as error:
        if not report_texts.is_unknown_call_error(str(error)):
            raise
        problem = f"cannot back up {volume.title}: edge-node on {node} is too old"
        advice = "upgrade it, or stop the workload and use `edgectl cp --archive`"
        raise CommandExit(error.code, f"{problem}; {advice}") from error
    terminal.print_message(f"backed up {volume.title} on {node} to {target or 'stdout'}")


def _locate_backup_source(
    fleet: Fleet, name: str, version: str | None
) -> tuple[BackUpVolumeRequest, str]:
    """Return the request that reads a version of a volume, and the device that has it."""
    row: VersionRow
    if version is None:
        volume, node, copies = volumes.locate_volume_or_copies(fleet, name)
        if not copies:
            return BackUpVolumeRequest(deployment=volume.deployment, volume=volume.volume), node
        if len(copies) > 1 or "@" not in name:
            problem = (
                f"cannot back up {volume.title}: {node} has only copies, which may be outdated"
            )
            choices = join_truncated(f"--from {each.id}" for each in copies)
            raise CommandExit(ExitCode.FAILURE, f"{problem}; choose one with {choices}")
        row = copies[0]
    else:
        volume, node = volumes.parse_reference(name)
        listing = volumes.list_volumes(fleet, [node] if node else [], has_sizes=False)
        row = versions.find_version(listing, volume, version)
    problem = f"cannot back up {row.name}"
    if isinstance(row, BackupRow):
        advice = f"use `edgectl cp --archive volume/{row.name}:/ FILE --from {row.id}`"
        raise CommandExit(ExitCode.FAILURE, f"{problem}: {row.id} is not on a device; {advice}")
    versions.require_complete(row, problem)
    if source := versions.standby_source(row):
        volumes.refuse_outdated_device(fleet.snapshot.nodes(), row.node, problem)
    terminal.print_message(f"reading {versions.describe_version(row, fleet.now())}")
    if isinstance(row, VolumeRow) and row.is_damaged:
        terminal.print_message("warning: the copy's files were changed after its last sync")
    request = BackUpVolumeRequest(deployment=row.deployment, volume=row.volume, source=source)
    return request, row.node


def save_volume(fleet: Fleet, name: str, target: Path) -> None:
    """Save a volume without a snapshot, so that its containers are never paused."""
    volume, node = volumes.locate_volume(fleet, name)
    rows = volumes.list_volumes(fleet, (node,), has_sizes=False).volumes
    target = _archive_path(volume, target)
    with call_client.open_call(fleet, node, "volume-save", volume) as stream:
        archive.save(stream, target)
    if any(each.used_by for each in volumes.rows_for_volume(rows, volume)):
        problem = f"{volume.title} is in use, so its files may be from different moments"
        terminal.print_message(f"warning: {problem}; for a database, use `edgectl volumes backup`")
    terminal.print_message(f"saved {volume.title} on {node} to {target}")


def restore_volume(
    fleet: Fleet, source: RestoreSource, name: str, exclude: tuple[str, ...] = (), *, merge: bool
) -> None:
    """Fill a volume from an archive or a folder."""
    names = check_archive(source)
    volume, node = volumes.locate_volume(fleet, name)
    needs_promotion = _check_restore_target(fleet, volume, node)
    request = RestoreVolumeRequest(
        deployment=volume.deployment,
        volume=volume.volume,
        merge=merge,
        has_top_folder="." in names,
    )
    upload_archive(fleet, node, request, source, exclude)
    terminal.print_message(f"restored {volume.title} on {node} from {source}")
    end_loss_alert(fleet, volume, node)
    if needs_promotion:
        command = f"edgectl volumes promote {volume.reference}@{node}"
        terminal.print_message(f"once all its volumes are restored, start from them: {command}")
        terminal.print_message("newer data on other devices is then set aside")


def end_loss_alert(fleet: Fleet, volume: VolumeRequest, node: str) -> None:
    """Tell the hub that a volume on ``node`` has been restored, to end its alert.

    This does nothing unless the volume is recorded as lost, or a replica of the deployment on that
    device is waiting for a restore from backup.
    """
    losses = (e for row in fleet.snapshot.nodes() if row.name == node for e in row.lost_volumes)
    is_lost = any((e.deployment, e.volume) == (volume.deployment, volume.volume) for e in losses)
    replicas = (row for row in fleet.snapshot.replicas(volume.deployment) if row.node == node)
    if is_lost or any(conditions.find(row, conditions.RESTORE) for row in replicas):
        fleet.hub.forget_lost_volume(node, volume.deployment, volume.volume)


def check_archive(source: RestoreSource) -> set[str]:
    """Return the normalised names in an archive, or "." for a folder; raise if it is incomplete."""
    if isinstance(source, DeviceFolder) or source.is_dir():
        return {"."}
    return set(map(posixpath.normpath, archive.require_complete_tar(source)))


def upload_archive(
    fleet: Fleet,
    node: str,
    request: RestoreVolumeRequest,
    source: RestoreSource,
    exclude: tuple[str, ...] = (),
) -> str:
    """Send an archive or a folder, and return the device's response once it is extracted."""
    if isinstance(source, DeviceFolder):
        return _import_folder(fleet, node, request, source)
    has_xattrs = archive.has_xattrs(source)
    rows = (each for each in fleet.snapshot.nodes() if each.name == node)
    if has_xattrs and any(XATTRS_FEATURE not in each.features for each in rows):
        problem = f"cannot restore {source}: {node} would drop its extended attributes"
        raise CommandExit(ExitCode.FAILURE, f"{problem}; upgrade it with `edgectl upgrade`")
    with call_client.open_call(fleet, node, "volume-restore", request) as stream:
        if source.is_dir():
            for skipped in archive.pack(source, ".", stream, exclude, keeps_owners=True):
                terminal.print_message(f"skipped {skipped}")
        elif has_xattrs:
            archive.send_with_xattrs(source, stream)
        else:
            archive.send_file(source, stream)
        stream.send_eof()
        return stream.read_all(KIB, None).decode(errors="replace")


def _import_folder(
    fleet: Fleet, node: str, restore: RestoreVolumeRequest, folder: DeviceFolder
) -> str:
    request = ImportFolderRequest(**structs.asdict(restore), folder=folder.path)
    try:
        with call_client.open_call(fleet, node, "volume-import", request) as stream:
            terminal.print_message(f"copying {folder.path} on {node}")
            return stream.read_all(KIB, None).decode(errors="replace")
    except CommandExit as error:
        if not report_texts.is_unknown_call_error(str(error)):
            raise
        problem = f"cannot copy {folder.path}: edge-node on {node} is older than 0.7.0"
        raise CommandExit(error.code, f"{problem}; run `edgectl upgrade`") from error


def _check_restore_target(fleet: Fleet, volume: VolumeRequest, node: str) -> bool:
    """Refuse a device where a replicated workload would not use the restored data.

    Returns whether the original is offline or unusable, so that the data needs promotion.
    """
    problem = f"cannot restore {volume.title} on {node}"
    deployment = fleet.snapshot.deployments().get(volume.deployment)
    owners = workloads_owning_volume(deployment.workloads, volume.volume) if deployment else ()
    if any(each.leader for each in owners):
        why = "the other copies of its `leader` workload would not get the files"
        advice = "use `edgectl volumes restore --replace`"
        raise CommandExit(ExitCode.FAILURE, f"{problem}: {why}; {advice}")
    holders = data_holders.find_holders(fleet, volume, node)
    if any(each.is_primary for each in holders if each.node == node):
        return False
    if any(each.hold for each in holders if each.node == node):
        return True
    if primary := data_holders.online_primary(holders):
        advice = f"restore {volume.reference}@{primary}, and then run `edgectl move`"
        why = f"its workload uses the data on {primary}"
        raise CommandExit(ExitCode.FAILURE, f"{problem}: {why}; {advice}")
    for copy in (each.node for each in holders if each.is_online and each.hold != "vanished"):
        advice = (
            "promote that copy instead, or back it up and then"
            f" run `edgectl volumes remove {volume.reference}@{copy}`"
        )
        why = (
            f"its workload would start from the copy on {copy}, which may be newer than the backup"
        )
        raise CommandExit(ExitCode.FAILURE, f"{problem}: {why}; {advice}")
    return bool(holders)


def _archive_path(volume: VolumeRequest, target: Path) -> Path:
    return target / f"{volume.deployment}-{volume.volume}.tar" if target.is_dir() else target
