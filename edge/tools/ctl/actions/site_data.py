"""Finds the data of a site that is being removed, and how each volume is saved before the wipe."""

from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec import Struct

from edge.documents import Deployment
from edge.model import conditions
from edge.placement import data_moves
from edge.placement.volumes import cache_volumes
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.remote import backup_calls, volumes
from edge.tools.ctl.remote.backup_calls import BackedUpReplica
from edge.tools.ctl.rollout import old_revisions
from edge.tools.ctl.volumes.rows import VolumeRow


class PlannedBackup(Struct, frozen=True, kw_only=True):
    """The final backup of one replica."""

    replica: BackedUpReplica
    revision: Deployment
    """The revision that the replica runs. At a held site, that is not the newest."""
    covered: frozenset[str]
    """The volumes that the backup saves in full, as ``DEPLOYMENT/VOLUME@NODE``."""
    is_before_stop: bool = False
    """True for a `leader` workload, which needs a leader to back up. Later writes are missing."""


class SiteData(Struct, frozen=True, kw_only=True):
    """The volumes on the devices that will be wiped, and the backups that can save them."""

    volumes: tuple[VolumeRow, ...] = ()
    """All except caches."""
    backups: tuple[PlannedBackup, ...] = ()

    def without(self, saved: Collection[str]) -> list[VolumeRow]:
        """Return the volumes that are lost if only these are saved.

        A standby's copy counts only if no original of it is saved, or still there.
        """
        originals = (*saved, *(each.name for each in self.volumes if not each.is_copy))
        known = {each.partition("@")[0] for each in originals}
        return [
            row
            for row in self.volumes
            if row.name not in saved
            if not (row.is_copy and f"{row.deployment}/{row.volume}" in known)
        ]


def find_data(fleet: Fleet, nodes: Collection[str], *, has_backups: bool) -> SiteData:
    """Ask these devices for their volumes; raise if one does not answer."""
    if not nodes:
        return SiteData()
    listing = volumes.list_volumes(fleet, nodes, has_sizes=False)
    for node, why in listing.unheard.items():
        raise CommandExit(ExitCode.FAILURE, f"cannot list the volumes of {node}: {why}")
    deployments = fleet.snapshot.deployments()
    caches = {name: cache_volumes(each.workloads) for name, each in deployments.items()}
    rows = [each for each in listing.volumes if each.volume not in caches.get(each.deployment, ())]
    backups = _plan_backups(fleet, nodes, rows) if has_backups else ()
    return SiteData(volumes=tuple(rows), backups=tuple(backups))


def running_revisions(fleet: Fleet, nodes: Collection[str]) -> Mapping[tuple[str, int], Deployment]:
    """Return the revisions of the replicas on these devices, by deployment and number."""
    deployments = fleet.snapshot.deployments()
    rows = (e for e in fleet.snapshot.replicas() if e.node in nodes and e.deployment in deployments)
    revisions = {}
    for name, number in sorted({(row.deployment, row.revision or row.wanted) for row in rows}):
        if revision := old_revisions.fetch_for_comparison(fleet, deployments[name], number):
            revisions[name, number] = revision
    return revisions


def _plan_backups(
    fleet: Fleet, nodes: Collection[str], stored: Sequence[VolumeRow]
) -> Iterator[PlannedBackup]:
    replicas = [each for each in fleet.snapshot.replicas() if each.node in nodes]
    originals = {each.name for each in stored if not each.is_copy}
    for key, revision in running_revisions(fleet, nodes).items():
        rows = [each for each in replicas if (each.deployment, each.revision or each.wanted) == key]
        for replica in backup_calls.find_replicas([revision], rows):
            row = replica.row
            if originals.isdisjoint(f"{row.deployment}/{e}@{row.node}" for e in replica.volumes):
                continue  # it has never started there
            has_leader = revision.workloads_by_name[row.workload].leader is not None
            if has_leader and conditions.is_stopped(row):
                continue
            names = () if has_leader else _volumes_in_backup(fleet, revision, replica)
            covered = frozenset(f"{row.deployment}/{name}@{row.node}" for name in names)
            yield PlannedBackup(
                replica=replica, revision=revision, covered=covered, is_before_stop=has_leader
            )


def _volumes_in_backup(fleet: Fleet, revision: Deployment, replica: BackedUpReplica) -> set[str]:
    """Return the volumes of which a replica's backup leaves nothing out, also anonymous ones."""
    devices = (each for each in fleet.snapshot.nodes() if each.name == replica.row.node)
    anonymous = {
        volume.volume
        for device in devices
        for volume in device.volumes or ()
        if volume.deployment == revision.name and volume.from_image and not volume.replaced
        if data_moves.backup_names(revision, volume) == replica.volumes
    }
    return {*replica.volumes, *anonymous} - {each.partition("/")[0] for each in replica.excluded}
