"""Chooses the *site's revision* of each deployment: the newest one with the layout of this site.

The rest of the daemon reads `Ledger.site_revisions`, and treats that revision as the newest. No
revision of another layout is loaded, and a record that names one is read as naming the revision to
which the site last switched. That keeps invariant 1 of `edge.placement.layouts`.

The site's revision follows newer ones with the same layout by itself. It changes its layout only on
the hub's `Switch`, which `node.desired.switch_checks` verifies. Under `edgectl rollout hold`, it is
the revision that the operator has signed for this site, whatever the hub assigns.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress

from msgspec import Struct, field
from msgspec.structs import replace

from edge.documents import Assignment, Deployment, PlanSlot
from edge.errors import StoreError
from edge.model import ReplicaPlace, Workload
from edge.model.switches import Switch
from edge.names import deployment_of
from edge.placement import layouts
from edge.placement.replica_revisions import replica_spec
from edge.trust import Ledger
from node.desired.layout_records import Barrier, SiteLayout
from node.device.state_files import StateFile, StateFolder
from node.rollout.limits import AssignedReplicas
from node.rollout.revision_rules import RolloutGates
lazy from node.desired import switch_checks

MAX_CACHED_DIFFERENCES = 256
LAYOUTS_FILE = StateFile(
    "site-layouts.json", dict[str, SiteLayout], on_damage="set-aside", order="deterministic"
)


class SiteLayouts(Struct, kw_only=True):
    """Keeps the site's revision of each deployment that the site uses."""

    ledger: Ledger
    disk: StateFolder
    read_revision: Callable[[str, int], Deployment | None]
    emit_event: Callable[[str, str, str], None]
    records: dict[str, SiteLayout] = field(default_factory=dict)
    accepted_elsewhere: Mapping[str, Mapping[str, int]] = {}
    """Deployment → neighbour's device ID → the number of the last switch that it has accepted."""
    _revisions: dict[tuple[str, int], Deployment] = field(default_factory=dict)
    _differences: dict[tuple[str, int, int, bool], bool] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.records = self.disk.load(LAYOUTS_FILE) or {}

    def follow(self, places: AssignedReplicas, gates: Callable[[], RolloutGates]) -> None:
        """Accept the switches that are due, and update `Ledger.site_revisions`.

        ``places`` are the local replicas.
        """
        ledger = self.ledger
        records = {n: e for n, e in self.records.items() if not self._is_deleted(n)}
        pinned: dict[str, Deployment | None] = {}
        in_use = self._revisions_in_use(places)
        holds = ledger.local_holds
        for name in ledger.deployments.keys() & {*records, *in_use, *holds}:
            local, listed = in_use.get(name, ([], []))
            if name in holds:
                record = self._hold(name, records.get(name), local, holds[name])
            else:
                record = self._advance(name, records.get(name), (local, listed))
            if record:
                records[name] = record
            elif not local:
                pinned[name] = None  # the revision that the site runs has yet to arrive
        self._try_to_save(records)
        for switch in self.listed_switches().values():
            self._accept(switch, places, gates)
        for name in self.records.keys() & ledger.deployments.keys():
            revision = self._site_revision(name)
            if revision is not None and revision is not ledger.deployments[name]:
                pinned[name] = revision
        ledger.pin_revisions(pinned)
        kept = self.stored_revisions()
        self._revisions = {key: each for key, each in self._revisions.items() if key in kept}

    def forget_revisions(self) -> None:
        """Drop the cached revisions, so that they are read again with the current counts."""
        self._revisions.clear()

    def listed_switches(self) -> dict[str, Switch]:
        """Return the switches in the site's failover plan, by deployment."""
        plan = self.ledger.plan
        return {each.deployment: each for each in plan.switches} if plan else {}

    def switched_revisions(self) -> frozenset[tuple[str, int]]:
        return frozenset((name, each.first) for name, each in self.records.items() if each.number)

    def stored_revisions(self) -> set[tuple[str, int]]:
        """Return the revisions to keep on disk: the sites' own, and those of a switch."""
        keys: set[tuple[str, int]] = set()
        for name, record in self.records.items():
            sources = record.barrier.sources if record.barrier else ()
            keys.update((name, version) for version in (record.revision, record.first, *sources))
        return keys

    def is_at_layout(self, revision: Deployment, *, is_running: bool = False) -> bool:
        """Return whether this device may decide anything from a revision."""
        record = self.records.get(revision.name)
        if record is None:
            return revision.name not in self.ledger.pinned
        if revision.version == record.revision:
            return True
        if record.at_layout(revision.version) != revision.version:
            return False
        own = self.revision(revision.name, record.revision)
        if is_running or own is None:
            return True
        return revision.version < own.version and not self._differs(revision, own)

    def is_other_layout(self, name: str, version: int) -> bool:
        record = self.records.get(name)
        if record and record.at_layout(version) != version:
            return True
        stored = self.revision(name, version)
        return stored is not None and not self.is_at_layout(stored)

    def at_layout[K: str](self, versions: Mapping[K, int]) -> dict[K, int]:
        """Return each replica's revision, but none from before its deployment's last switch."""
        return {slot: self.version_at_layout(slot, version) for slot, version in versions.items()}

    def version_at_layout(self, slot: str, version: int) -> int:
        record = self.records.get(deployment_of(slot))
        return record.at_layout(version) if record else version

    def adapt_assignment(self, places: AssignedReplicas) -> Assignment | None:
        """Return the hub's assignment as it applies to the site's layouts.

        It may be from before a switch that the failover plan has brought. Or it may be for a switch
        that this device has not accepted, and the local replicas (``places``) then stay.
        """
        assignment = self.ledger.assignment
        if assignment is None or not (assignment.switches or self._has_switched):
            return assignment
        early = {e.deployment for e in assignment.switches if self.is_unaccepted(e)}
        replicas = [each for each in assignment.replicas if each.deployment not in early]
        staying = [each for each in places.values() if each.deployment in early]
        return replace(assignment, replicas=(*self._from_before_switch(replicas), *staying))

    def adapt_replicas(self, places: AssignedReplicas) -> dict[str, ReplicaPlace]:
        """Return the local replicas without those that a switch has removed or moved."""
        if not self._has_switched:
            return dict(places)
        assigned = {each.slot for each in self._from_before_switch(self.ledger.assigned_replicas)}
        planned = {each.slot for each in self.ledger.plan_slots}
        adapted = {}
        for slot, place in places.items():
            version = self.version_at_layout(slot, place.version)
            if version == place.version:
                adapted[slot] = place
            elif slot in assigned or (slot in planned and self._may_be_takeover(place)):
                adapted[slot] = replace(place, version=version)
        return adapted

    def waiting_workloads(self) -> dict[str, tuple[int, tuple[str, ...]]]:
        """Return each unfinished switch's number, and the workloads that must not run yet."""
        records = self.records.items()
        return {name: (e.number, e.barrier.waiting) for name, e in records if e.barrier}

    def update_barrier(self, name: str, barrier: Barrier | None) -> bool:
        """Save a switch's progress; return whether that worked. None ends the switch."""
        record = replace(self.records[name], barrier=barrier)
        return self._save(self.records | {name: record})

    def revision(self, name: str, version: int) -> Deployment | None:
        """Return a stored revision, whatever its layout."""
        newest = self.ledger.deployments.get(name)
        if newest is None or newest.version == version:
            return newest
        if known := self._revisions.get((name, version)) or self.read_revision(name, version):
            self._revisions[name, version] = known
        return known

    def neighbours_ahead(self) -> dict[str, set[str]]:
        """Return, by deployment, the neighbours with a switch that this device has not accepted."""
        ahead: dict[str, set[str]] = {}
        for name, numbers in self.accepted_elsewhere.items():
            own = self.records[name].number if name in self.records else 0
            if devices := {device for device, number in numbers.items() if number > own}:
                ahead[name] = devices
        return ahead

    @property
    def _has_switched(self) -> bool:
        return any(each.number for each in self.records.values())

    def _is_deleted(self, name: str) -> bool:
        return name not in self.ledger.deployments and self.ledger.has_ended(name)

    def is_unaccepted(self, switch: Switch) -> bool:
        record = self.records.get(switch.deployment)
        return switch.number > (record.number if record else 0)

    def _revisions_in_use(self, places: AssignedReplicas) -> dict[str, tuple[list[int], list[int]]]:
        """Return, by deployment, the local replicas' revisions and those that the hub lists."""
        in_use: dict[str, tuple[list[int], list[int]]] = {}
        for place in places.values():
            in_use.setdefault(place.deployment, ([], []))[0].append(place.version)
        listed: list[ReplicaPlace | PlanSlot] = [*self.ledger.assigned_replicas]
        listed += self.ledger.plan_slots
        for each in listed:
            in_use.setdefault(deployment_of(each.slot), ([], []))[1].append(each.version)
        return in_use

    def _advance(
        self, name: str, record: SiteLayout | None, in_use: tuple[list[int], list[int]]
    ) -> SiteLayout | None:
        """Return a record with the newest revision that needs no switch; None if that is unknown.

        Without a record, the site's revision is that of the local replicas, or else the one that
        the hub lists. After a return from 0.6.0, the local replicas may be ahead of the record.
        """
        newest = self.ledger.deployments[name]
        if record and record.revision == newest.version:
            return record
        local, listed = in_use
        if record:
            local = [record.at_layout(version) for version in local]
        own = [*local, record.revision] if record else local
        revision = self._highest(name, own) or self._highest(name, listed)
        if revision is None and not (local or any(e >= newest.version for e in listed)):
            return None
        revision = revision or newest
        for version in sorted({*listed, newest.version}):
            is_later = version > max(revision.version, record.newest if record else 0)
            later = self.revision(name, version) if is_later else None
            if later and not self._differs(revision, later):
                revision = later
        return replace(record or SiteLayout(revision=0), revision=revision.version)

    def _hold(
        self, name: str, record: SiteLayout | None, local: list[int], version: int
    ) -> SiteLayout | None:
        """Return a record with the held revision, once that is stored and needs no switch."""
        own = self._highest(name, [record.revision] if record else local)
        held = self.revision(name, version)
        if held is None or (own and self._differs(own, held)):
            return record or (SiteLayout(revision=own.version) if own else None)
        record = record or SiteLayout(revision=version)
        first = version if version <= record.newest else record.first
        return replace(record, revision=version, first=first)

    def _highest(self, name: str, versions: Iterable[int]) -> Deployment | None:
        stored = (self.revision(name, version) for version in sorted(set(versions), reverse=True))
        return next(filter(None, stored), None)

    def _differs(self, old: Deployment, new: Deployment) -> bool:
        is_single = len(self.ledger.plan_members) <= 1
        key = (old.name, old.version, new.version, is_single)
        if key not in self._differences:
            if len(self._differences) > MAX_CACHED_DIFFERENCES:
                self._differences.clear()
            self._differences[key] = layouts.needs_switch(old, new, is_single_device=is_single)
        return self._differences[key]

    def _site_revision(self, name: str) -> Deployment | None:
        """Return the site's revision. It rolls back no further than to the start of its layout."""
        record = self.records[name]
        revision = self.revision(name, record.revision)
        if revision is None or revision.version == record.first:
            return revision
        fallback = record.at_layout(revision.fallback)
        return revision if fallback == revision.fallback else replace(revision, fallback=fallback)

    def _accept(
        self, switch: Switch, places: AssignedReplicas, gates: Callable[[], RolloutGates]
    ) -> None:
        name = switch.deployment
        if not self.is_unaccepted(switch):
            return
        known = switch_checks.KnownState(
            ledger=self.ledger,
            revision=self.revision,
            record=self.records.get(name),
            is_vouched=switch.number in self.accepted_elsewhere.get(name, {}).values(),
        )
        record = switch_checks.accept(known, switch, places, gates())
        if record and self._save(self.records | {name: record}):
            self.emit_event(
                "switching", name, f"switching to the layout of revision {record.first}"
            )

    def _from_before_switch(self, replicas: Iterable[ReplicaPlace]) -> Iterator[ReplicaPlace]:
        """Yield an assignment's replicas, without the old ones that a switch may have moved."""
        me = self.ledger.me
        planned = {each.slot for each in self.ledger.plan_slots if each.device == me}
        for place in replicas:
            version = self.version_at_layout(place.slot, place.version)
            if version == place.version:
                yield place
            elif self._switched_workload(place) and ("@" in place.slot or place.slot in planned):
                yield replace(place, version=version)

    def _may_be_takeover(self, place: ReplicaPlace) -> bool:
        """Return whether failover decides where an old replica runs after the switch."""
        workload = self._switched_workload(place)
        return workload is not None and workload.failover != "none"

    def _switched_workload(self, place: ReplicaPlace) -> Workload | None:
        first = self.revision(place.deployment, self.records[place.deployment].first)
        spec = replica_spec(place.slot, 0, {}, first)
        return spec[1] if spec else None

    def _save(self, records: dict[str, SiteLayout]) -> bool:
        try:
            if records != self.records:
                self.disk.save(LAYOUTS_FILE, records or None)
        except StoreError as error:
            self.emit_event("failed", "store", str(error))
            return False
        self.records = records
        return True

    def _try_to_save(self, records: dict[str, SiteLayout]) -> None:
        """Use these records even on a full disk: the stored replicas show the same revisions."""
        if records != self.records:
            with suppress(StoreError):
                self.disk.save(LAYOUTS_FILE, records or None)
            self.records = records
