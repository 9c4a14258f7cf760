"""Starts backups to their repositories on demand, and waits for the results."""

import re
from collections.abc import Collection, Sequence

from msgspec import Struct

from edge import names
from edge.api.nodes import ReplicaRow
from edge.placement import data_moves, slot_kinds
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.tools.ctl.remote import backup_calls
from edge.tools.ctl.remote.backup_calls import BackedUpReplica
from edge.tools.ctl.volumes.rows import ID_LENGTH
from edge.util.text_utils import join_truncated, pluralise

NAME = names.NAME.pattern
SELECTOR_PATTERN = re.compile(
    rf"(?P<deployment>{NAME})(?:/(?P<volume>{NAME}))?(?:@(?P<node>{NAME}))?"
)


class BackupResult(Struct, frozen=True, kw_only=True):
    """The result of one replica's backup, as `edgectl volumes backup -o json` prints it."""

    slot: str
    node: str
    id: str
    """The backup's ID as in `edgectl volumes`; "" if it failed."""
    error: str


def select_replicas(fleet: Fleet, selector: str) -> list[BackedUpReplica]:
    """Return the replicas that ``DEPLOYMENT[/VOLUME][@NODE]`` names, or raise if there are none."""
    match = SELECTOR_PATTERN.fullmatch(selector)
    if match is None:
        advice = "write DEPLOYMENT, DEPLOYMENT/VOLUME or DEPLOYMENT/VOLUME@NODE"
        raise CommandExit(ExitCode.USAGE, f"invalid name {selector!r}: {advice}")
    name, volume, node = match.group("deployment", "volume", "node")
    deployment = fleet.snapshot.deployments().get(name)
    if deployment is None:
        raise not_found(f"there is no deployment {name!r}; see `edgectl get deployments`")
    owners = {
        each.name: each
        for each in deployment.workloads
        if each.backup and (not volume or volume in data_moves.backed_up_volumes(deployment, each))
    }
    if not owners:
        is_excluded = data_moves.is_excluded_from_backup(deployment, volume)
        why = "`backup.exclude` lists it" if is_excluded else "no `backup` table covers it"
        advice = "to save a volume as a tar file, add FILE"
        raise CommandExit(ExitCode.USAGE, f"cannot back up {selector}: {why}; {advice}")
    stopped = [key for key, each in owners.items() if not slot_kinds.is_active(each)]
    if stopped and not node:
        advice = "start it, name another volume, or add FILE to save a volume as a tar file"
        problem = f"cannot back up {selector}: {name}/{min(stopped)} is stopped"
        raise CommandExit(ExitCode.FAILURE, f"{problem}; {advice}")
    rows = fleet.snapshot.replicas(name)
    rows = tuple(row for row in rows if row.workload in owners and node in {None, row.node})
    if not rows:
        raise not_found(f"cannot back up {selector}: it has no replica; see `edgectl ps {name}`")
    return list(backup_calls.find_replicas([deployment], _without_former_devices(rows)))


def _without_former_devices(rows: Sequence[ReplicaRow]) -> list[ReplicaRow]:
    """Drop the rows of offline devices whose replicas another device has since taken over."""
    placed = sorted((row for row in rows if row.node), key=lambda row: row.term)
    terms = {row.slot: row.term for row in placed}
    return [row for row in rows if row.state != "unknown" or row.term >= terms.get(row.slot, 0)]


def find_final_backups(fleet: Fleet, nodes: Collection[str]) -> list[BackedUpReplica]:
    """Return the replicas with a ``backup`` table on the devices ``nodes``, before a revocation.

    Raises if the volume of a stopped workload would be left out.
    """
    _require_no_stopped_data(fleet, nodes)
    deployments = fleet.snapshot.deployments().values()
    candidates = backup_calls.find_replicas(deployments, fleet.snapshot.replicas())
    return [each for each in candidates if each.row.node in nodes]


def _require_no_stopped_data(fleet: Fleet, nodes: Collection[str]) -> None:
    """Raise if devices have volumes that a final backup would miss, because no replica runs."""
    deployments = fleet.snapshot.deployments()
    placed = {row.slot for row in fleet.snapshot.replicas() if row.node}
    stopped = [
        f"{volume.deployment}/{volume.volume}@{row.name}"
        for row in fleet.snapshot.nodes()
        if row.name in nodes and row.state != "revoked"
        for volume in row.volumes or ()
        if volume.slot not in placed and not volume.from_image
        if data_moves.backup_names(deployments.get(volume.deployment), volume)
    ]
    if stopped:
        problem = f"cannot back up {join_truncated(stopped)}: its workload is stopped"
        advice = "start it, or save it with `edgectl volumes backup NAME FILE` and pass --no-backup"
        raise CommandExit(ExitCode.FAILURE, f"{problem}; {advice}. Nothing was changed")


def back_up(fleet: Fleet, replicas: Sequence[BackedUpReplica]) -> list[BackupResult]:
    """Back up each replica's volumes, and print each result as it arrives."""
    fleet.require_full_operator()
    fleet.ui.print_message(f"backing up {join_truncated(each.title for each in replicas)}")
    results = []
    # There is no timeout, because a slow uplink may need days.
    for outcome in backup_calls.call_devices(fleet, replicas, "volume-upload", None):
        replica = outcome.replica
        backup_id = outcome.response[:ID_LENGTH]
        excluded = f", without {', '.join(replica.excluded)}" if replica.excluded else ""
        text = outcome.error or f"stored backup {backup_id}{excluded}"
        fleet.ui.print_message(f"{replica.title}: {text}")
        row = replica.row
        results.append(
            BackupResult(slot=row.slot, node=row.node, id=backup_id, error=outcome.error)
        )
    return results


def require_success(results: Sequence[BackupResult], advice: str = "") -> None:
    if failed := [each.slot for each in results if not each.id]:
        problem = f"{len(failed)} of {pluralise(len(results), 'backup')} failed"
        raise CommandExit(ExitCode.FAILURE, f"{problem}: {join_truncated(failed)}{advice}")
