"""Schedules each site from its own revision, while it lacks the layout of the newest one.

Such a site is *lagging*. It keeps running, fails over, is drained and replaces devices as if the
newer revisions did not exist (`edge.placement.layouts`).

A site under `edgectl rollout hold` is scheduled in the same way, from the revision of its hold. It
switches only if that revision has another layout than the one that it runs.

The hub stores nothing for this. A lagging site's revision is the newest one that its devices are
assigned or report, so a restored hub continues where the devices are.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping

from msgspec import Struct, field

from edge import placement
from edge.documents import Assignment, Deployment, Plan
from edge.model.switches import LayoutStatus, Switch
from edge.names import NodeName, Slot, deployment_of, numbered_slot, parts_of, workload_of
from edge.placement import Held, NodeView, Placement, layouts
from edge.trust import Ledger
from hub.fleet.devices import DeviceStatus
from hub.fleet.revisions import RevisionHistory
from hub.placement.moves import ANY_SITE, ScheduledRevisions, SiteKey


class Site(Struct, frozen=True, kw_only=True):
    """A site's unrevoked devices, and the revisions that they use."""

    name: str
    devices: list[DeviceStatus] = field(default_factory=list)
    """The members of its failover plan: approved devices that have reported."""
    assigned: dict[str, set[int]] = field(default_factory=dict)
    """By deployment. The replicas of a revoked device count, as they have yet to move."""
    reported: dict[str, set[int]] = field(default_factory=dict)
    """By deployment. Reports from before a switch that is still listed are left out."""
    switches: Mapping[str, Switch] = field(default_factory=dict)
    """The switches in its last failover plan, by deployment."""
    numbered: set[str] = field(default_factory=set)
    """The deployments of which it is assigned a numbered replica."""

    def revisions_in_use(self, name: str) -> set[int]:
        switch = self.switches.get(name)
        switched = {switch.revision} if switch else set()
        return self.assigned.get(name, set()) | self.reported.get(name, set()) | switched


class LayoutDifferences(Struct, frozen=True, kw_only=True):
    """Compares the layouts of stored revisions. Most sites ask about the same pair."""

    history: RevisionHistory
    _known: dict[tuple[str, int, int, bool], bool] = field(default_factory=dict)

    def needs_switch(self, site: Site, version: int, target: Deployment) -> bool:
        """Return whether a site must switch to get from revision ``version`` to ``target``."""
        is_single = len(site.devices) <= 1
        key = (target.name, version, target.version, is_single)
        if key not in self._known:
            old = self.history.deployment(target.name, version)
            differs = old and layouts.needs_switch(old, target, is_single_device=is_single)
            self._known[key] = bool(differs)
        return self._known[key]


def layout_status(device: DeviceStatus, name: str) -> LayoutStatus | None:
    statuses = device.report.layouts if device.report else ()
    return next((each for each in statuses if each.deployment == name), None)


def has_stopped(device: DeviceStatus, switch: Switch) -> bool:
    status = layout_status(device, switch.deployment)
    return status is not None and status.number == switch.number and not status.is_stopping


def has_finished(device: DeviceStatus, switch: Switch) -> bool:
    status = layout_status(device, switch.deployment)
    return status is not None and has_stopped(device, switch) and not status.is_waiting


def is_blocked(switch: Switch, devices: Collection[DeviceStatus]) -> bool:
    """Return whether a switch's new replicas wait until a silent device is back or revoked."""
    running = [each for each in devices if not has_stopped(each, switch)]
    if not running or any(each.is_working for each in running):
        return False
    waiting = (each for each in devices if each.is_working and not has_finished(each, switch))
    statuses = [layout_status(each, switch.deployment) for each in waiting]
    return bool(statuses) and not any(each and each.is_awaiting_leases for each in statuses)


def find_sites(
    statuses: Mapping[NodeName, DeviceStatus],
    assignments: Mapping[str, Assignment],
    plans: Mapping[str, Plan],
) -> dict[str, Site]:
    """Return the sites by name."""
    sites: dict[str, Site] = {}
    for device in statuses.values():
        if device.site not in sites:
            listed = plans[device.site].switches if device.site in plans else ()
            switches = {each.deployment: each for each in listed}
            sites[device.site] = Site(name=device.site, switches=switches)
        if device.is_approved and not device.is_revoked and device.latest:
            _add_device(sites[device.site], device, assignments)
    for site in sites.values():
        # A site whose only owner was revoked or replaced has its revision only in the last plan.
        for entry in plans[site.name].slots if site.name in plans else ():
            if deployment_of(entry.slot) not in site.switches:
                site.assigned.setdefault(deployment_of(entry.slot), set()).add(entry.version)
    return sites


def _add_device(site: Site, device: DeviceStatus, assignments: Mapping[str, Assignment]) -> None:
    site.devices.append(device)
    for place in device.assigned_replicas(assignments):
        site.assigned.setdefault(place.deployment, set()).add(place.version)
        if parts_of(place.slot)[1] == ".":
            site.numbered.add(place.deployment)
    layouts_reported = device.report.layouts if device.report else ()
    stated = [(each.deployment, each.revision) for each in layouts_reported]
    # After a deletion, no layout is stated, and only a switch can wait for the stopping replicas.
    switched = {name for name, _ in stated}
    replicas = (e for e in device.replicas if e.state != "stopping" or e.deployment not in switched)
    running = [(each.deployment, each.version) for each in replicas]
    for name, version in (*stated, *running):
        if name not in site.switches:
            site.reported.setdefault(name, set()).add(version)


def find_held(ledger: Ledger, history: RevisionHistory) -> dict[SiteKey, Deployment]:
    """Return the revision of each held site.

    If the hub has lost that revision, the site's devices still refuse every other one.
    """
    return {
        (name, site): revision
        for name, holds in ledger.holds.items()
        for site, version in holds.items()
        if (revision := history.deployment(name, version))
    }


def find_lagging(
    targets: Mapping[str, Deployment],
    held: Mapping[SiteKey, Deployment],
    sites: Mapping[str, Site],
    history: RevisionHistory,
) -> dict[SiteKey, Deployment]:
    """Return the revision of each site that must switch before it can run the scheduled one.

    For a site in ``held``, the scheduled revision is that of its hold. If a switch edits numbered
    replicas, all other sites wait together, and the key `ANY_SITE` has the revision for those that
    run nothing yet.
    """
    lagging: dict[SiteKey, Deployment] = {}
    differences = LayoutDifferences(history=history)
    populated = [site for site in sites.values() if site.devices]
    for site in populated:
        for name in targets.keys() & {*site.assigned, *site.reported, *site.switches}:
            target = held.get((name, site.name), targets[name])
            versions = site.revisions_in_use(name) - {target.version}
            differs = any(differences.needs_switch(site, each, target) for each in versions)
            if differs or _precedes_last_switch(site, target):
                lagging[name, site.name] = _site_revision(site, name, history)
    by_revision = {(e.name, e.version): e for key, e in lagging.items() if key not in held}
    by_revision |= {(e.name, e.version): e for e in find_blocking(targets, held, sites).values()}
    behind = {*lagging, *held}
    for (name, _), revision in sorted(by_revision.items()):
        # Sites that have switched do not wait for a late one, such as one with a restored disk.
        is_late = any(name in e.assigned and (name, e.name) not in behind for e in populated)
        if layouts.spans_sites(revision, targets[name]) and not is_late:
            lagging[name, ANY_SITE] = revision
    return lagging


def _precedes_last_switch(site: Site, target: Deployment) -> bool:
    """Return whether a site's devices count a revision as another layout, whatever its own is."""
    if switch := site.switches.get(target.name):
        return switch.revision != target.version <= switch.newest
    statuses = filter(None, (layout_status(each, target.name) for each in site.devices))
    last = max(statuses, key=lambda each: each.number, default=None)
    return last is not None and last.first != target.version <= last.newest


def find_blocking(
    targets: Mapping[str, Deployment], held: Mapping[SiteKey, Deployment], sites: Mapping[str, Site]
) -> dict[SiteKey, Deployment]:
    """Return the held sites that run a numbered replica, if the scheduled revision edits those.

    The replica's successor must not start at another site while it runs.
    """
    return {
        (name, site): revision
        for (name, site), revision in held.items()
        if site in sites and name in sites[site].numbered
        if layouts.needs_switch(revision, targets[name])
        if layouts.spans_sites(revision, targets[name])
    }


def _site_revision(site: Site, name: str, history: RevisionHistory) -> Deployment:
    candidates = (site.assigned.get(name, set()), site.revisions_in_use(name))
    ordered = (version for each in candidates for version in sorted(each, reverse=True))
    return next(filter(None, (history.deployment(name, version) for version in ordered)))


def by_site(
    targets: Mapping[str, Deployment],
    lagging: Mapping[SiteKey, Deployment],
    statuses: Mapping[NodeName, DeviceStatus],
    last_nodes: Mapping[Slot, NodeName],
) -> ScheduledRevisions:
    """Return ``targets`` with the lagging sites' revisions.

    A numbered replica belongs to the site of its device in ``last_nodes``.
    """
    node_sites = {name: str(each.site) for name, each in statuses.items()}
    return ScheduledRevisions(targets, lagging, node_sites, last_nodes)


def held_replicas(
    revisions: ScheduledRevisions, holders: Mapping[Slot, NodeName]
) -> dict[Slot, Held]:
    """Return the scheduler's record of the present placement, at each site's revision."""
    held = placement.held(revisions.values(), holders)
    if not revisions.lagging:
        return held
    for slot in filter(revisions.is_lagging, holders):
        held.pop(slot, None)
        revision = revisions.for_replica(slot)
        if revision and (workload := revision.workloads_by_name.get(workload_of(slot))):
            held[slot] = Held(node=holders[slot], workload=workload)
    return held


def assign(
    revisions: ScheduledRevisions,
    views: Collection[NodeView],
    current: Mapping[Slot, Held],
    first: Collection[str],
) -> Placement:
    """Run the scheduler, once more for each revision that the sites of a deployment have."""
    split = sorted({name for name, _ in revisions.lagging})
    whole = (each for name, each in revisions.items() if name not in split)
    parts = [placement.assign(whole, views, current, first)]
    if not split:
        return parts[0]
    current = {slot: each for slot, each in current.items() if deployment_of(slot) in split}
    current |= placement.held(revisions.values(), parts[0].places)
    for revision, nodes in (each for name in split for each in _cohorts(revisions, name, views)):
        part = placement.assign([revision], nodes, current, first, _elsewhere(revisions, revision))
        parts.append(part)
        current |= placement.held([revision], part.places)
    placed = {(deployment_of(slot), workload_of(slot)) for each in parts for slot in each.places}
    unmatched = {(e.deployment, e.workload): e for each in parts for e in each.unmatched}
    return Placement(
        places=dict(sorted(item for each in parts for item in each.places.items())),
        unplaced=tuple(unplaced for each in parts for unplaced in each.unplaced),
        unmatched=tuple(each for key, each in unmatched.items() if key not in placed),
    )


def _cohorts(
    revisions: ScheduledRevisions, name: str, views: Iterable[NodeView]
) -> Iterator[tuple[Deployment, list[NodeView]]]:
    """Yield each revision of a deployment with the devices of the sites that have it."""
    cohorts: dict[int, tuple[Deployment, list[NodeView]]] = {}
    for view in views:
        if revision := revisions.at_site(name, view.site):
            cohorts.setdefault(revision.version, (revision, []))[1].append(view)
    yield from (cohorts[version] for version in sorted(cohorts))


def _elsewhere(revisions: ScheduledRevisions, revision: Deployment) -> set[Slot]:
    """Return a revision's numbered replicas that belong to sites with another revision."""
    slots = (
        numbered_slot(revision.name, workload.name, number)
        for workload in revision.workloads
        for number in range(1, workload.replicas + 1)
    )
    return {
        e for e in slots if (own := revisions.for_replica(e)) and own.version != revision.version
    }
