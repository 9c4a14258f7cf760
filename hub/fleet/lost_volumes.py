"""Finds the data that was lost with a revoked device or in a takeover, from the last reports.

Each revocation is examined once, because later reports no longer show who had a copy at that time.
A loss is remembered until an operator restores the volume, accepts the loss or stops using it.
The loss of a takeover also ends when the former primary is back, and has set its writes aside.
"""

from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping

from msgspec import Struct, convert, json
from msgspec.structs import replace

from edge.api.nodes import LostVolume, TakeoverStatusRow
from edge.documents import Report
from edge.model import VolumeStatus
from edge.names import Slot, deployment_of, parts_of, workload_of
from edge.placement import data_moves, filters, leaders, replicated, volumes
from edge.trust import Ledger
from edge.trust.sites import removed_sites
from edge.util import decoding
from hub.fleet.backup_records import BackupsByDevice, volume_key
from hub.fleet.devices import ReceivedReport

META_KEY = "lost-volumes"
REMEMBERED_MAX = 4096  # those of a closed site are never restored or accepted


class LossLog(Struct, frozen=True):
    """The record of the lost volumes that an operator has neither restored nor given up."""

    examined: frozenset[str] = frozenset()
    """The IDs of the revoked devices, and of the promotions, whose losses have been determined."""
    volumes: tuple[LostVolume, ...] = ()
    unrestored: tuple[LostVolume, ...] = ()
    """The volumes that exist only in a backup. They are lost if its table is removed."""
    retired: frozenset[tuple[str, str]] = frozenset()
    """The backup records of removed sites, as (device ID, `volume_key`). None may be restored."""
    retired_devices: frozenset[str] = frozenset()
    """The IDs of the devices of removed sites."""

    def split_backups(self, backups: BackupsByDevice) -> tuple[BackupsByDevice, BackupsByDevice]:
        """Return the backup records that count, and those of removed sites."""
        current = dict(backups)
        retired = {}
        for device in {device for device, _ in self.retired} & backups.keys():
            retired[device] = [e for e in backups[device] if (device, e.volume) in self.retired]
            current[device] = [e for e in backups[device] if e not in retired[device]]
        return current, retired

    def encode(self) -> dict[str, str]:
        """Return the entry for the database's metadata table."""
        return {META_KEY: json.encode(self, order="deterministic").decode()}

    def without(self, ended: Collection[LostVolume]) -> LossLog:
        return replace(
            self,
            volumes=tuple(each for each in self.volumes if each not in ended),
            unrestored=tuple(each for each in self.unrestored if each not in ended),
        )


def load_log(meta: Mapping[str, str], ledger: Ledger) -> LossLog:
    """Load the log of lost volumes. A new log skips the devices that are already revoked."""
    stored = decoding.try_decode(meta.get(META_KEY, ""), LossLog)
    return stored or LossLog(frozenset(filter(ledger.is_revoked, ledger.members)))


def update_log(
    log: LossLog,
    ledger: Ledger,
    reports: Mapping[str, ReceivedReport],
    backups: BackupsByDevice,
    online: Container[str] = (),
) -> LossLog | None:
    """Return the log of lost volumes updated from the devices' reports, or None if unchanged.

    It adds the volumes that existed only on a newly revoked device, and those that lost writes in a
    takeover or the forced promotion of a copy. A volume that has a backup is listed as
    ``unrestored`` instead of lost. The losses of deleted deployments are dropped. ``online`` has
    the IDs of the devices whose reports are current.
    """
    revoked = set(filter(ledger.is_revoked, reports)) - log.examined if ledger.revocation else set()
    missing = _without_restored(log.unrestored, ledger, reports)
    missing += (e for device in sorted(revoked) for e in _find_losses(device, ledger, reports))
    unrestored = _with_backup(missing, ledger, log.split_backups(backups)[0])
    reported = (*_find_promotions(reports), *_find_takeovers(reports))
    promotions = {k: v for k, v in reported if k not in log.examined}
    lost = [*log.volumes, *(each for each in missing if each not in unrestored)]
    lost += (loss for losses in promotions.values() for loss in losses)
    current = [each for each in dict.fromkeys(lost) if each.deployment in ledger.deployments]
    current = [each for each in current if not _has_primary_returned(each, reports, online)]
    updated = replace(
        log,
        examined=log.examined.union(revoked, promotions),
        volumes=tuple(current[-REMEMBERED_MAX:]),
        unrestored=tuple(unrestored)[-REMEMBERED_MAX:],
    )
    if removed := removed_sites(ledger):
        updated = _without_sites(updated, removed, ledger, backups)
    return None if updated == log else updated


def _without_sites(
    log: LossLog, sites: Collection[str], ledger: Ledger, backups: BackupsByDevice
) -> LossLog:
    """Drop the losses of removed sites, and retire their backups, before a name is used again."""

    def is_removed(name: str, device: str) -> bool:
        """``name`` is a replica's ID or a `volume_key`. Numbered replicas belong to no site."""
        _, separator, suffix = parts_of(name)
        return {"~": suffix, "@": ledger.site_of(device)}.get(separator) in sites

    losses = (*log.volumes, *log.unrestored)
    ended = {each for each in losses if is_removed(each.slot, ledger.names.get(each.node, ""))}
    records = ((device, each.volume) for device, kept in backups.items() for each in kept)
    retired = log.retired.union((device, key) for device, key in records if is_removed(key, device))
    devices = log.retired_devices.union(e for e in ledger.members if ledger.site_of(e) in sites)
    return replace(log.without(ended), retired=retired, retired_devices=devices)


def losses_by_device(
    lost: Iterable[LostVolume], ledger: Ledger, last_node: Callable[[Slot], str]
) -> dict[str, tuple[LostVolume, ...]]:
    """Group lost volumes by the ID of the device that runs, or last ran, their replica.

    ``last_node`` returns the name of that device for a replica ID. Revoked devices are left out.
    """
    losses: dict[str, tuple[LostVolume, ...]] = {}
    for loss in lost:
        for node in sorted({last_node(Slot(each)) for each in _current_slots(loss, ledger)}):
            device = ledger.names.get(node)
            if device and not ledger.is_revoked(device):
                losses[device] = (*losses.get(device, ()), loss)
    return losses


def selected_node(slot: Slot, ledger: Ledger, reports: Mapping[str, ReceivedReport]) -> str:
    """Return the device name in a per-device replica's ID, such as ``n1`` for ``shop/till@n1``.

    Return "" if the device of that name, which may be a replacement, no longer matches the
    workload's sites and labels. It makes no difference whether the workload is stopped.
    """
    name, _, node = parts_of(slot)
    device = ledger.names.get(node, "")
    settings = ledger.word_on(device)
    deployment = ledger.deployments.get(deployment_of(slot))
    workload = deployment.workloads_by_name.get(name) if deployment else None
    if settings is None or workload is None:
        return ""
    labels = {**settings.labels, **(reports[device].labels if device in reports else {})}
    return "" if filters.eligible(workload, site=ledger.site_of(device), labels=labels) else node


def losses_of_newcomers(
    log: LossLog,
    ledger: Ledger,
    reports: Mapping[str, ReceivedReport],
    join_time: Callable[[str], float],
) -> Iterator[tuple[str, LostVolume]]:
    """Yield (device ID, lost volume) for new devices that seem to replace a revoked one.

    Such a device has another name, joined the same site after the old device's last report, and has
    its own volume in place of the lost one. Only volumes of per-device replicas count, whose
    backups a device with another name never restores. ``join_time`` returns when a device enrolled.
    """
    unrestored = (each for each in log.unrestored if not _has_leader(each.slot, ledger))
    per_device = [each for each in (*log.volumes, *unrestored) if "@" in each.slot]
    if not per_device:
        return
    last_seen: dict[str, tuple[str, float]] = {}
    sites: dict[str, list[str]] = {}
    for device in sorted(reports.keys() & ledger.members, key=lambda e: reports[e].received_at):
        name = reports[device].report.node
        site = ledger.site_of(device)
        if ledger.is_revoked(device):
            last_seen[name] = (site, reports[device].received_at)
        elif last_seen.pop(name, None) is None:  # otherwise it has replaced its namesake
            sites.setdefault(site, []).append(device)
    for loss in (each for each in per_device if each.node in last_seen):
        site, seen_at = last_seen[loss.node]
        for device in (each for each in sites.get(site, ()) if join_time(each) > seen_at):
            if any(_takes_place_of(e, loss) for e in reports[device].report.volumes or ()):
                yield device, loss


def _takes_place_of(volume: VolumeStatus, loss: LostVolume) -> bool:
    if volume.deployment != loss.deployment:
        return False
    if loss.from_image and volume.from_image:  # its generated name differs on each device
        return workload_of(volume.slot) == workload_of(loss.slot)
    return volume.volume == loss.volume


def _current_slots(loss: LostVolume, ledger: Ledger) -> list[str]:
    """Return the replicas that would mount a volume now, even after a workload was renamed."""
    if loss.from_image:
        return [loss.slot]
    deployment = ledger.deployments.get(loss.deployment)
    owners = (
        volumes.workloads_owning_volume(deployment.workloads, loss.volume) if deployment else ()
    )
    _, separator, suffix = parts_of(loss.slot)
    return [f"{loss.deployment}/{each.name}{separator}{suffix}" for each in owners]


def _find_promotions(
    reports: Mapping[str, ReceivedReport],
) -> Iterator[tuple[str, list[LostVolume]]]:
    """Yield (loss ID, affected volumes) for each forced promotion that devices have reported.

    In such a promotion, an outdated copy became the current data, so acknowledged writes were lost.
    """
    for report in (each.report for each in reports.values()):
        for status in (each for each in report.data if each.loss):
            slot = status.slots[0]
            name = deployment_of(slot)
            loss = LostVolume(
                deployment=name, volume="", slot=slot, node=report.node, is_promotion=True
            )
            yield f"{name}/{status.loss}", [replace(loss, volume=e) for e in status.volumes]


def _find_takeovers(
    reports: Mapping[str, ReceivedReport],
) -> Iterator[tuple[str, list[LostVolume]]]:
    """Yield (loss ID, affected volumes) for each automatic takeover that devices have reported.

    The volumes of a unit lose the same seconds, so the first stands for all, as with a tail.
    """
    for report in (each.report for each in reports.values()):
        for status in report.data:
            if (takeover := status.takeover) is None or not status.volumes:
                continue
            loss = LostVolume(
                deployment=deployment_of(status.slots[0]),
                volume=min(status.volumes),
                slot=status.slots[0],
                node=report.node,
                is_promotion=True,
                takeover=convert(takeover, TakeoverStatusRow, from_attributes=True),
            )
            key = f"{loss.deployment}/{report.device}/{takeover.generation}/{takeover.since}"
            yield f"{key}/{loss.volume}", [loss]


def _has_primary_returned(
    loss: LostVolume, reports: Mapping[str, ReceivedReport], online: Container[str]
) -> bool:
    """Return whether a takeover's former primary is back, and no longer has its old original.

    That data is then a copy, or a diverged volume with an alert of its own, or current again.
    """
    takeover = loss.takeover
    if takeover is None or takeover.device not in online or takeover.device not in reports:
        return False
    report = reports[takeover.device].report
    if statuses := [e for e in report.data if replicated.describes(e, loss.slot, [loss.volume])]:
        return not any(
            each.hold or (each.role == "primary" and each.generation < takeover.generation)
            for each in statuses
        )
    stored = ((each.deployment, each.volume) for each in report.volumes or ())
    return report.volumes is not None and (loss.deployment, loss.volume) not in stored


def _find_losses(
    device: str, ledger: Ledger, reports: Mapping[str, ReceivedReport]
) -> Iterator[LostVolume]:
    report = reports[device].report
    survivors = [each.report for key, each in reports.items() if not ledger.is_revoked(key)]
    # A replica that had left the device no longer depended on the volumes there.
    departed = {replica.slot for each in survivors for replica in each.replicas}
    departed -= {replica.slot for replica in report.replicas}
    used = (e for e in report.volumes or () if e.slot and e.slot not in departed and not e.replaced)
    originals = {(each.deployment, each.volume): each for each in used}
    copies = {(each.deployment, each.volume): each for each in _replicated_volumes(report, ledger)}
    for volume in (copies | originals).values():
        deployment = ledger.deployments.get(volume.deployment)
        if deployment and volume.volume in volumes.cache_volumes(deployment.workloads):
            continue
        if _has_leader(volume.slot, ledger):
            is_lost = _was_last_copy(volume, device, ledger, reports)
        else:
            is_lost = not _has_copy(volume, survivors)
        if is_lost:
            yield LostVolume(
                deployment=volume.deployment,
                volume=volume.volume,
                slot=volume.slot,
                from_image=volume.from_image,
                node=report.node,
            )


def _has_leader(slot: str, ledger: Ledger) -> bool:
    deployment = ledger.deployments.get(deployment_of(slot))
    workload = deployment.workloads_by_name.get(workload_of(slot)) if deployment else None
    return workload is not None and workload.leader is not None


def _was_last_copy(
    volume: VolumeStatus, device: str, ledger: Ledger, reports: Mapping[str, ReceivedReport]
) -> bool:
    """Return whether the data of a ``leader`` workload was lost with the revoked ``device``.

    It was if that device may have had a copy of ``volume``, and all others at its site that may
    have one are revoked too.
    """
    site = ledger.site_of(device)
    names = replicated.replicated_volumes(ledger.deployments[volume.deployment], volume.slot)
    holders = [
        key
        for key, each in reports.items()
        if ledger.site_of(key) == site
        if replicated.may_have_copy(each.report.data, each.report.volumes or (), volume.slot, names)
    ]
    return device in holders and all(map(ledger.is_revoked, holders))


def _replicated_volumes(report: Report, ledger: Ledger) -> Iterator[VolumeStatus]:
    """Yield the volumes of which a device has the original or a copy, perhaps the last one."""
    for status in (each for each in report.data if each.role in {"primary", "copy"}):
        slot = status.slots[0]
        if deployment := ledger.deployments.get(deployment_of(slot)):
            names = replicated.replicated_volumes(deployment, slot).intersection(status.volumes)
            for name in sorted(names):
                yield VolumeStatus(deployment=deployment.name, volume=name, slot=slot)


def _has_copy(volume: VolumeStatus, reports: Iterable[Report]) -> bool:
    return any(
        volume.slot in status.slots or _covers(status.slots[0], status.volumes, volume)
        for report in reports
        for status in report.data
        if status.role in {"primary", "copy"}
    )


def _without_restored(
    losses: Collection[LostVolume], ledger: Ledger, reports: Mapping[str, ReceivedReport]
) -> list[LostVolume]:
    if not losses:
        return []
    survivors = (each.report for key, each in reports.items() if not ledger.is_revoked(key))
    present = {
        volume_key(_backup_slot(status.slots[0], ledger.site_of(report.device), ledger), name)
        for report in survivors
        for status in report.data
        if status.role == "primary" and not status.is_blank
        for name in status.volumes
    }
    return [each for each in losses if present.isdisjoint(_backup_keys(each, ledger))]


def _with_backup(
    losses: Collection[LostVolume], ledger: Ledger, backups: BackupsByDevice
) -> Collection[LostVolume]:
    """Return the lost volumes that have a backup, which a replacement device will restore."""
    if not losses:
        return ()
    stored = {each.volume for kept in backups.values() for each in kept if each.record}
    return dict.fromkeys(e for e in losses if not stored.isdisjoint(_backup_keys(e, ledger)))


def _backup_keys(loss: LostVolume, ledger: Ledger) -> set[str]:
    volume = VolumeStatus(
        deployment=loss.deployment, volume=loss.volume, slot=loss.slot, from_image=loss.from_image
    )
    names = data_moves.backup_names(ledger.deployments.get(loss.deployment), volume)
    slot = _backup_slot(loss.slot, ledger.site_of(ledger.names.get(loss.node, "")), ledger)
    return {volume_key(slot, name) for name in names}


def _backup_slot(slot: str, site: str, ledger: Ledger) -> str:
    return leaders.lease_of(slot, site) if _has_leader(slot, ledger) else slot


def _covers(slot: str, names: Collection[str], volume: VolumeStatus) -> bool:
    """Return whether ``volume`` is one of the volumes ``names`` of the replica ``slot``."""
    is_same_instance = parts_of(slot)[1:] == parts_of(volume.slot)[1:]
    return is_same_instance and deployment_of(slot) == volume.deployment and volume.volume in names
