"""Keeps each unit's record with its volumes while updates rename, split or join units.

The record holds the data's *history*, which shows which copies descend from it. Records are stored
by unit ID, and that ID comes from the replicas' names. So when a revision renames, splits or joins
units, the records follow, one change at a time:

* A record takes the ID of the unit that has its volumes now, or is split between several.
* Volumes with separate histories stay separate *parts* of a unit until one device is the primary of
  all of them. That device joins the histories.
* It separates them again if a neighbour has taken over only one part. Otherwise the other parts
  would be set aside too, although no newer data replaces them.
* If release 0.3.0 has made two records for one volume, only one is kept.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from edge.placement import volumes
from node.replication.model.models import Unit
from node.replication.model.notices import Announcement
from node.replication.model.records import Cause, History, Regrouping, UnitRecord
from node.replication.site.units import UnitSpec


class Regroup(Struct, frozen=True):
    """Records that replace those with the IDs ``old``."""

    old: tuple[str, ...]
    new: tuple[UnitRecord, ...]
    is_ready: bool = True
    """False while notices that would alter this change may still arrive."""


class Grouping(Struct, frozen=True, kw_only=True):
    """One deployment's units, and what the site has of their data."""

    specs: Sequence[UnitSpec]
    records: Sequence[UnitRecord]
    announcements: Sequence[Announcement]
    former: Sequence[Announcement] = ()
    """The announcements under the records' own keys."""
    mounted: frozenset[str]
    """The volumes that belong to a unit or to an unreplicated workload."""
    joinable: Collection[str] = ()
    """The IDs of the originals that are checked and undisputed."""
    has_met_peers: bool = True
    lost: Collection[str] = ()
    """The unreachable neighbours."""

    def parts(self) -> dict[str, UnitSpec]:
        """Return the units to decide about, by ID."""
        return {name: self._with_unmounted(each) for name, each in self._mounted_parts().items()}

    def _mounted_parts(self) -> dict[str, UnitSpec]:
        return {part.unit.id: part for spec in self.specs for part in self._divide(spec)}

    def next_change(self) -> Regroup | None:
        """Return the next change that the records need, if any."""
        parts = self._mounted_parts()
        changes = (
            self._retire_duplicate(),
            *(self._evict(e) for e in self.records if e.history.is_retired and e.unit.id in parts),
            *(self._follow(each, parts) for each in self._active()),
            *map(self._join, self.specs),
        )
        return next(filter(None, changes), None)

    def _with_unmounted(self, spec: UnitSpec) -> UnitSpec:
        """Add to a unit the volumes of its record that no workload mounts any more."""
        own = (each.unit for each in self._active() if each.unit.id == spec.unit.id)
        unmounted = {name for each in own for name in each.all_volumes} - self.mounted
        return replace(spec, unit=replace(spec.unit, unmounted=tuple(sorted(unmounted))))

    def _active(self) -> list[UnitRecord]:
        return [each for each in self.records if not each.history.is_retired]

    def _divide(self, spec: UnitSpec) -> Iterator[UnitSpec]:
        """Yield a unit as one part for each history that its volumes have."""
        unit = spec.unit
        holders = (e for e in self.announcements if e.notice.role != "none")
        announced = sorted(holders, key=lambda each: each.notice.role != "primary")
        # A join that reached no standby is lost with its device.
        announced.sort(key=lambda each: each.device in self.lost and each.details.covers(unit))
        known: list[frozenset[str]] = []
        for record in self._active():
            own = frozenset(unit.volumes).intersection(record.unit.all_volumes)
            lost = self._taken_over_part(record)
            known += [own & lost, own - lost]
        known += [each.details.select(unit.deployment, unit.volumes) for each in announced]
        groups: list[frozenset[str]] = []
        covered: set[str] = set()
        for group in known:
            if group and covered.isdisjoint(group):
                groups.append(group)
            covered |= group
        if len(groups) < 2 or spec.settings is None:  # noqa: PLR2004 - nothing to divide
            yield spec
            return
        others = sorted(groups, key=min)[1:]
        parts = [_part(spec, _spare_id(unit.deployment, each), each) for each in others]
        taken = {slot for each in parts for slot in each.unit.slots}
        rest = frozenset(unit.volumes).difference(*others)
        yield _part(spec, unit.id, rest, [slot for slot in unit.slots if slot not in taken])
        yield from parts

    def _taken_over_part(self, record: UnitRecord) -> frozenset[str]:
        """Return the volumes that a neighbour has taken over, if they are only part of this unit.

        For example, the unit has the volumes A and B, and a neighbour has become the primary of A.
        If any device gossips about B separately, the result is A. Otherwise it is empty: the
        neighbour has taken over the whole unit, from a copy made before B was added.
        """
        if record.role != "primary":
            return frozenset()
        unit = record.unit
        parts = [
            (each.notice, names)
            for each in self.announcements
            if (names := each.details.select(unit.deployment, unit.volumes))
        ]
        for notice, names in parts:
            is_rival = notice.role == "primary" and notice.generation >= record.lineage.generation
            if is_rival and any(names.isdisjoint(others) for _, others in parts):
                return names
        return frozenset()

    def _without_unrelated_news(self, part: UnitRecord, whole: Unit) -> UnitRecord:
        """Return the record of a split-off ``part``, without a false mark that it is outdated.

        When the unit ``whole`` is split, each part inherits the mark that a neighbour has newer
        data. The mark is removed if the neighbour's gossip shows that its newer data concerns only
        the other parts.
        """
        history = part.history
        newer = [
            each
            for each in self.announcements
            if each.device == history.newer_on and each.is_about(whole)
            if each.notice.generation >= history.newer_generation
        ]
        if not newer or any(each.is_about(part.unit) for each in newer):
            return part
        return part.with_history(replace(history, newer_on="", newer_generation=0))

    def _retire_duplicate(self) -> Regroup | None:
        """Of two records with a volume in common, keep the one that the replicas have used."""
        current = {each.unit.id for each in self.specs}
        ranked = sorted(
            self._active(),
            key=lambda e: (e.unit.id in current, e.role != "copy", e.history.is_linked),
        )
        for index, loser in enumerate(ranked):
            for winner in reversed(ranked[index + 1 :]):
                if not loser.unit.shares_volume(winner.unit):
                    continue
                if loser.role in {"primary", "released"} and winner.role != "copy":
                    return Regroup((winner.unit.id, loser.unit.id), (_absorb(winner, loser),))
                return _retire(loser)
        return None

    def _follow(self, record: UnitRecord, parts: Mapping[str, UnitSpec]) -> Regroup | None:
        """Return the change that gives a record the ID of the unit with its volumes."""
        own = record.unit
        users = [each.unit for each in parts.values() if own.shares_volume(each.unit)]
        if not users:
            return self._make_way(record, parts[own.id].unit) if own.id in parts else None
        target = next((each for each in users if each.id != own.id), None)
        if target is None:
            return None
        announcements = (*self.announcements, *self.former)
        if not record.history.is_linked and _has_second_history(record, target, announcements):
            return _retire(record)
        for occupant in (each for each in self.records if each.unit.id == target.id):
            # Unreplicated units have no parts, so two records may belong to one.
            is_entitled = occupant.unit.shares_volume(target) and not occupant.history.is_retired
            return None if is_entitled else self._evict(occupant)
        names = [each for each in own.all_volumes if each in target.volumes]
        rest = [each for each in own.all_volumes if each not in names]
        unit = replace(target, volumes=tuple(sorted(names)))
        if len(users) == 1:
            change = _move(record, replace(unit, unmounted=tuple(sorted(rest))), None)
        else:
            change = _move(record, unit, own.limited_to(rest))
            if self._taken_over_part(record):
                new = tuple(self._without_unrelated_news(each, own) for each in change.new)
                change = replace(change, new=new)
        return replace(change, is_ready=record.history.is_linked or self.has_met_peers)

    def _make_way(self, record: UnitRecord, unit: Unit) -> Regroup | None:
        """Return a change that moves the old ``record`` from a unit's ID to an unused ID, or None.

        For example, an update makes the unit mount volume B instead of A, and a neighbour has B's
        data. The record for A must give up the unit's ID, so that this device can store a record
        for B.
        """
        for each in self.announcements:
            if each.notice.has_data and each.is_about(unit) and not each.is_about(record.unit):
                return self._evict(record)
        return None

    def _evict(self, record: UnitRecord) -> Regroup:
        name = _spare_id(record.unit.deployment, record.unit.all_volumes) + "+"
        while any(each.unit.id == name for each in self.records):
            name += "+"
        return _move(record, replace(record.unit, id=name), None)

    def _join(self, spec: UnitSpec) -> Regroup | None:
        members = [each for each in self._active() if each.unit.shares_volume(spec.unit)]
        ready = [each for each in members if each.unit.id in self.joinable]
        first = next((each for each in ready if each.unit.id == spec.unit.id), None)
        second = next((each for each in ready if each is not first), None)
        if first is None or second is None:
            return None
        joined = _absorb(first, second)
        generation = max(first.lineage.generation, second.lineage.generation)
        unit = replace(
            spec.unit,
            volumes=tuple(sorted({*first.unit.volumes, *second.unit.volumes})),
            unmounted=tuple(sorted({*first.unit.unmounted, *second.unit.unmounted})),
        )
        joined = replace(
            joined,
            unit=unit,
            lineage=replace(joined.lineage, generation=generation),
            created=second.created | first.created,
            history=replace(joined.history, marker=""),
        )
        if self._taken_over_part(joined):
            return None
        return Regroup((first.unit.id, second.unit.id), (joined,))


def paused_units(
    specs: Mapping[str, UnitSpec], records: Mapping[str, UnitRecord], changes: Sequence[Regroup]
) -> frozenset[str]:
    """Return the IDs of the units that must wait until a rename, split or join is complete.

    A unit waits if one of the pending ``changes`` affects its volumes, or if its copy's folder is
    still being moved. A unit that is in the middle of a role change does not wait.
    """
    moving = {e.history.regrouping.source for e in records.values() if e.history.regrouping}
    pending = [records[name] for each in changes for name in each.old]
    pending += [record for each in changes for record in each.new]
    return frozenset(
        name
        for name, spec in specs.items()
        if spec.unit.key in moving or any(e.unit.overlaps(spec.unit) for e in pending)
        if not (name in records and records[name].is_in_transit)
    )


def with_former_owner(record: UnitRecord, device: str) -> UnitRecord:
    """Return a primary's record after a rename, with ``device`` listed as a former owner.

    ``device`` is the primary from which this device took over. A hub that has missed that takeover
    assigns the renamed replicas to it. Without the entry, it would look like a later owner that may
    have newer data, and the replicas here would wait.
    """
    history = record.history
    if record.role != "primary" or not device or device in history.later_owners:
        return record
    return record.with_history(replace(history, former_owners=(*history.former_owners, device)))


def _spare_id(deployment: str, names: Collection[str]) -> str:
    """Return an ID that no manifest gives to a unit."""
    return f"{deployment}/+{min(names, default='')}"


def _part(spec: UnitSpec, name: str, names: frozenset[str], more: Collection[str] = ()) -> UnitSpec:
    workloads = {
        slot: each
        for slot, each in spec.workloads.items()
        if slot in more or names & volumes.named_volumes(each)
    }
    unit = Unit(id=name, slots=tuple(sorted(workloads)), volumes=tuple(sorted(names)))
    return replace(spec, unit=unit, workloads=workloads, is_part=True)


def _move(record: UnitRecord, unit: Unit, rest: Unit | None) -> Regroup:
    """Return the change that gives some or all of a record's volumes to ``unit``."""
    regrouping = Regrouping(record.unit.key, unit, rest) if record.role == "copy" else None
    moved = record.with_history(replace(record.history, regrouping=regrouping, is_linked=True))
    new = (_with_unit(moved, unit), *([_with_unit(record, rest)] if rest else []))
    return Regroup((record.unit.id,), new)


def _with_unit(record: UnitRecord, unit: Unit) -> UnitRecord:
    gone = {*record.unit.all_volumes} - {*unit.all_volumes}
    vanished = tuple(each for each in record.history.vanished if each not in gone)
    if snapshot := record.snapshot:
        kept = tuple(each for each in snapshot.volumes if each.name not in gone)
        snapshot = replace(snapshot, unit=unit, volumes=kept)
    history = replace(record.history, vanished=vanished)
    return replace(record, unit=unit, snapshot=snapshot, history=history)


def _absorb(record: UnitRecord, other: UnitRecord) -> UnitRecord:
    """Return an original that also descends from the copies of another one on this device."""
    epochs = other.history.copy_epochs | record.history.copy_epochs
    in_use = {other.lineage.epoch, *epochs.values()}
    lineage = record.lineage.join(other.lineage, other.sync, in_use)
    joined = replace(record, lineage=lineage, history=replace(record.history, copy_epochs=epochs))
    return joined.with_divergence(is_fork=True)  # until the next sync


def _has_second_history(
    record: UnitRecord, target: Unit, announcements: Iterable[Announcement]
) -> bool:
    """Return whether a neighbour has another history for the volumes of an unlinked record.

    Release 0.3.0 stored such records. It treated a renamed unit's volumes as new data.
    """
    roles = (each.notice.role for each in announcements if each.key == target.key)
    return any(role in {"primary", record.role} for role in roles)


def _retire(record: UnitRecord) -> Regroup:
    if record.role == "copy":
        new = record.with_history(replace(record.history, is_retired=True))
    else:
        cause = Cause(record.unit.key, "the original from before a change of the manifest")
        history = History(is_retired=True, cause=cause)
        new = UnitRecord(unit=record.unit, role="demoting", history=history)
    return Regroup((record.unit.id,), (new,))
