"""Saves a whole volume as a tar archive, and restores one, with owners, modes and links."""

import posixpath
from pathlib import Path

from edge.ctl.fleet import device_rows
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.output import terminal
from edge.ctl.output.exits import CommandExit, ExitCode
from edge.ctl.remote import archive, call_client, volumes
from edge.names import deployment_of, workload_of
from edge.placement.volumes import named_volumes
from edge.remote.bodies import RestoreVolumeRequest, VolumeRequest


def back_up_volume(fleet: Fleet, name: str, target: Path | None) -> None:
    """Save a crash-consistent snapshot of a volume to a file, or to stdout if there is none."""
    volume, node = volumes.locate_volume(fleet, name)
    target = target and _archive_path(volume, target)
    try:
        with call_client.open_call(fleet, node, "volume-backup", volume) as stream:
            if target is None:
                archive.receive(stream, terminal.write)
            else:
                archive.save(stream, target)
    except CommandExit as error:
        if not call_client.is_unsupported(error):
            raise
        problem = f"cannot back up {volume.title}: edge-node on {node} is too old"
        advice = "upgrade it, or stop the workload and use `edgectl cp --archive`"
        raise CommandExit(error.code, f"{problem}; {advice}") from error
    terminal.print_message(f"backed up {volume.title} on {node} to {target or 'stdout'}")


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
    fleet: Fleet, source: Path, name: str, exclude: tuple[str, ...] = (), *, merge: bool
) -> None:
    """Fill a volume from an archive or a local folder."""
    names = ["."] if source.is_dir() else archive.require_complete_tar(source)
    volume, node = volumes.locate_volume(fleet, name)
    _check_restore_target(fleet, volume, node)
    request = RestoreVolumeRequest(
        deployment=volume.deployment,
        volume=volume.volume,
        merge=merge,
        has_top_folder=any(posixpath.normpath(name) == "." for name in names),
    )
    with call_client.open_call(fleet, node, "volume-restore", request) as stream:
        if source.is_dir():
            for skipped in archive.pack(source, ".", stream, exclude, keeps_owners=True):
                terminal.print_message(f"skipped {skipped}")
        else:
            archive.send_file(source, stream)
        stream.send_eof()
        stream.wait_for_end()
    terminal.print_message(f"restored {volume.title} on {node} from {source}")


def _check_restore_target(fleet: Fleet, volume: VolumeRequest, node: str) -> None:
    """Refuse a device where a replicated workload would not use the restored data."""
    fleet.fetch("deployment/")
    deployment = fleet.ledger.deployments.get(volume.deployment)
    workloads = deployment.workloads if deployment else ()
    unrelated = {each.name for each in workloads if volume.volume not in named_volumes(each)}
    holders: dict[str, str] = {
        view.name: data.role
        for view in device_rows.scheduler_views(fleet.hub.nodes(), fleet.ledger)
        for data in view.data or ()
        for slot in data.slots
        if view.reporting and data.role in {"primary", "copy"}
        if deployment_of(slot) == volume.deployment and workload_of(slot) not in unrelated
    }
    if holders.pop(node, "") == "primary":
        return
    if primary := next((name for name, role in holders.items() if role == "primary"), ""):
        problem = (
            f"cannot restore {volume.title} on {node}: its workload uses the data on {primary}"
        )
        advice = f"restore {volume.title}@{primary}, and then run `edgectl move`"
        raise CommandExit(ExitCode.FAILURE, f"{problem}; {advice}")
    for name in holders:
        advice = f"first run `edgectl volumes remove {volume.title}@{name}`"
        terminal.print_message(f"warning: the workload may start from the copy on {name}; {advice}")


def _archive_path(volume: VolumeRequest, target: Path) -> Path:
    return target / f"{volume.deployment}-{volume.volume}.tar" if target.is_dir() else target
