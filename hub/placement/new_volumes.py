"""Decides whether a replica's replicated volumes are new, so that its device may create them.

By itself, a device creates them only in the replica's first term. In a later term, the data could
be on another device, so it needs the hub's permission (a `RestorePermit`). That happens if:

- an edit adds a volume to a replica that moves or has moved;
- or a removed replica is deployed again.
"""

from collections.abc import Collection
from functools import cached_property

from edge.documents import Deployment
from edge.model import ReplicaPlace, Workload
from edge.names import Slot, deployment_of, matches_site, parts_of
from edge.placement import data_moves, replicated, volumes
from hub.fleet import backup_records
from hub.fleet.devices import DeviceStatus
from hub.placement.inputs import CurrentPlacement, DesiredPlacement, ReplicaOwner, target_spec


class NewVolumes:
    """Finds the replicated volumes that no device has yet, during one scheduling decision.

    It builds its indexes of the fleet only when they are needed.
    """

    def __init__(self, desired: DesiredPlacement, current: CurrentPlacement) -> None:
        self._desired = desired
        self._current = current

    def may_create(self, device: DeviceStatus, place: ReplicaPlace) -> bool:
        """Return whether a device may create a replica's volumes, as no device has them yet."""
        slot = Slot(place.slot)
        owner = self._current.slot_owners.get(slot)
        is_moving = owner is not None and owner.term < place.term
        is_updating = any(e.slot == slot and e.version < place.version for e in device.replicas)
        changing = owner if is_moving or is_updating else None
        had_permit = self._had_permit(device, slot, place.term)
        is_returning = self._is_returning(place)
        spec = target_spec(self._desired, slot) if changing or had_permit or is_returning else None
        if spec is None or not data_moves.replication_settings(*spec):
            return False
        names = volumes.data_volumes(spec[1])
        is_new = had_permit
        if changing:
            former = self._current.statuses.get(changing.node)
            is_online = former is not None and former.is_reporting
            is_new = is_online and self._lacked_volumes(changing, slot, names)
        is_new = is_new or (is_returning and self._is_first_use(slot, spec[0], names))
        return bool(names) and is_new and not self._is_reported(slot, names)

    def _is_reported(self, slot: Slot, names: Collection[str]) -> bool:
        """Return whether any device has reported one of a replica's volumes, or a copy."""
        return any(backup_records.volume_key(slot, name) in self._reported for name in names)

    def _is_returning(self, place: ReplicaPlace) -> bool:
        """Return whether a replica is only now being added, perhaps after it was removed earlier.

        The preceding revision must lack the replica, and this must be its first assignment in the
        present revision. A replica that is unassigned only because it is moving does not count.
        """
        history = self._desired.history
        preceding = place.version - 1
        if history.revision(place.deployment, preceding) is None:
            return False
        if history.find_spec(place.deployment, preceding, place.slot):
            return False
        is_in_transit = place.slot in self._current.in_transit
        return not is_in_transit and (place.slot, place.version) not in self._assigned

    def _is_first_use(self, slot: Slot, revision: Deployment, names: Collection[str]) -> bool:
        """Return whether no earlier revision has used these volumes, so no device can have them.

        If the deployment was deleted and created again, the revisions before the deletion are
        ignored, because an operator may have removed their volumes. They count again while a device
        that could still have those volumes is offline.
        """
        history = self._desired.history
        fallback = history.deployment(revision.name, revision.fallback)
        if fallback and replicated.replicated_volumes(fallback, slot).difference(names):
            return False  # a rollback would use the permit to create those volumes
        if self._is_used_otherwise(slot, names):
            return False
        is_deleted = False
        known = (each.document for each in reversed(history.revisions(revision.name)))
        for earlier in (each for each in known if each.version < revision.version):
            if not isinstance(earlier, Deployment):
                is_deleted = True
                continue
            users = [e for e in earlier.workloads if volumes.named_volumes(e).intersection(names)]
            if users and (not is_deleted or self._may_be_unreported(slot, users)):
                return False
        return True

    def _may_be_unreported(self, slot: Slot, users: Collection[Workload]) -> bool:
        """Return whether a device that is not reporting may have these workloads' volumes."""
        _, separator, suffix = parts_of(slot)
        if separator == "~":
            return suffix in self._silent_sites
        return any(matches_site(e.sites, site) for site in self._silent_sites for e in users)

    def _is_used_otherwise(self, slot: Slot, names: Collection[str]) -> bool:
        """Return whether a device has a volume in ``names`` that may be this replica's old data.

        This finds the volumes that a lookup by replica ID misses. Either the replica that last used
        them is unknown, or it had another kind of ID, such as ``db.1`` instead of ``db~SITE``.
        """
        separator = parts_of(slot)[1]
        keys = ((deployment_of(slot), name) for name in names)
        return any(self._separators.get(key, set()) - {separator} for key in keys)

    def _lacked_volumes(self, owner: ReplicaOwner, slot: Slot, names: Collection[str]) -> bool:
        """Return whether the report of a replica's last device shows that volumes never existed.

        ``owner`` is that device, and ``names`` are the volumes. The device must lack them, and must
        not have been waiting for their data from another device.

        It must not have been waiting for the replica's other volumes either. Otherwise a rollback
        could use the hub's permission to create those empty, although their data exists.
        """
        former = self._current.statuses.get(owner.node)
        if former is None or former.volumes is None:
            return False
        stored = {each.volume for each in former.volumes if each.deployment == deployment_of(slot)}
        if not stored.isdisjoint(names):
            return False
        if owner.term == 1 or self._had_permit(former, slot, owner.term):
            return True
        history = self._desired.history
        reported = (each for each in former.replicas if each.slot == slot)
        revisions = (history.deployment(each.deployment, each.version) for each in reported)
        return any(
            volumes.all_named_volumes(each.workloads).isdisjoint(names)
            and replicated.replicated_volumes(each, slot) <= stored
            for each in revisions
            if each
        )

    def _had_permit(self, device: DeviceStatus, slot: Slot, term: int) -> bool:
        last = self._current.last.get(device.device)
        return last is not None and any((e.slot, e.term) == (slot, term) for e in last.restores)

    @cached_property
    def _assigned(self) -> set[tuple[str, int]]:
        """Return each assigned replica and its revision, including those of revoked devices."""
        return {(e.slot, e.version) for each in self._current.last.values() for e in each.replicas}

    @cached_property
    def _silent_sites(self) -> set[str]:
        """Return the sites with a device whose current volumes are unknown."""
        devices = (each for each in self._current.statuses.values() if not each.is_revoked)
        return {
            each.site
            for each in devices
            if each.volumes is None or each.is_report_outdated or not each.is_reporting
        }

    @cached_property
    def _separators(self) -> dict[tuple[str, str], set[str]]:
        """Return, by (deployment, volume name), which kinds of replica last used such a volume.

        A kind is the separator in the replica's ID: "." (numbered), "~" (per site) or "@" (per
        device). It is "" if the device does not know the replica.
        """
        found: dict[tuple[str, str], set[str]] = {}
        for volume in (each for report in self._current.reports for each in report.volumes or ()):
            separator = parts_of(volume.slot)[1] if volume.slot else ""
            found.setdefault((volume.deployment, volume.volume), set()).add(separator)
        return found

    @cached_property
    def _reported(self) -> set[str]:
        """Return the `volume_key` of each volume or copy that any device has last reported.

        Revoked devices are included.
        """
        keys: set[str] = set()
        for report in self._current.reports:
            stored = (each for each in report.volumes or () if each.slot)
            keys.update(backup_records.volume_key(each.slot, each.volume) for each in stored)
            for data in (each for each in report.data if each.role != "none" or each.hold):
                keys.update(backup_records.volume_key(data.slots[0], e) for e in data.volumes)
        return keys
