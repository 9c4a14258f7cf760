"""Finds what a lagging site waits for before it may switch its layout (`edge.placement.layouts`).

The old replicas of a site stop all at once, so the gate opens only if the new ones can start:

- Every device is online and works.
- The new replicas can be placed.
- No data is moving, and no replica has two owners.
- Every device has answered the hub's notice (`Upcoming`): it has the revision, its images and its
  secrets, its update window is open, and none of its changed replicas is busy.

A rollback and an edit that only adds or only removes workloads skip these checks. So does a site
whose last switch is blocked, because it is down already. ``--now`` and a hold on an older revision
keep only the checks without which a new replica could not start.

No switch begins at a site with a device that runs 0.6.0 or is on trial. A held site switches only
to the revision of its hold, and never together with other sites.
"""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence

from msgspec import Struct, field

from edge.documents import Assignment, Deployment, Voters
from edge.model import conditions
from edge.model.switches import HELD, NEEDED, OFFLINE, OUTDATED, PREPARING, TURN, UNSCHEDULABLE
from edge.names import NodeName, deployment_of, parts_of, site_and_number, workload_of
from edge.placement import Placement, layouts
from edge.placement.layouts import LayoutChange
from edge.placement.quorum import quorum_size
from edge.status.rollout_status import describe_recovery, describe_upgrade
from edge.util.text_utils import join_truncated
from hub.fleet.devices import DeviceStatus
from hub.fleet.revisions import RevisionHistory
from hub.placement.moves import ANY_SITE, SiteKey
from hub.placement.site_revisions import Site, find_blocking, is_blocked, layout_status


class SiteWait(Struct, frozen=True, order=True):
    """Why a site has yet to switch."""

    code: str
    """A constant of `edge.model.switches`, or one of `conditions.DELAY_HOLDS`."""
    reason: str
    other_site: str = ""
    """The site that causes the wait, if this one only switches together with it."""

    @property
    def needs_operator(self) -> bool:
        """Return whether a device must be repaired, revoked or upgraded, or a hold must end."""
        return self.code in {HELD, NEEDED, OFFLINE, OUTDATED}

    def shared_from(self, site: str) -> SiteWait:
        """Given that ``site`` has this wait, return that of the sites that switch with it."""
        return SiteWait(self.code, f"switches together with site {site}, which {self.reason}", site)


WAITS_FOR_TURN = SiteWait(TURN, "waits for its turn in the rollout")
IS_HELD = SiteWait(HELD, "is held and runs a numbered replica")


class GateInput(Struct, frozen=True, kw_only=True):
    """The lagging sites, and where their replicas would run at the scheduled revisions."""

    targets: Mapping[str, Deployment]
    held: Mapping[SiteKey, Deployment]
    lagging: Mapping[SiteKey, Deployment]
    sites: Mapping[str, Site]
    statuses: Mapping[NodeName, DeviceStatus]
    history: RevisionHistory
    last: Mapping[str, Assignment]
    placed: Placement
    voters: Mapping[str, Voters]
    emergencies: Container[str]
    """The deployments whose scheduled revision has ``--now``."""
    _changes: dict[tuple[str, int, frozenset[int]], LayoutChange] = field(default_factory=dict)

    def target(self, name: str, site: str) -> Deployment:
        """Return the revision that a site should run: that of its hold, or the scheduled one."""
        return self.held.get((name, site), self.targets[name])

    def is_joint(self, key: SiteKey) -> bool:
        """Return whether a site switches together with the others."""
        return (key[0], ANY_SITE) in self.lagging and key not in self.held

    def change(self, name: str, site: str, sources: Iterable[int]) -> LayoutChange:
        """Return what a switch from these revisions stops and starts. Most sites ask the same."""
        target = self.target(name, site)
        key = (name, target.version, frozenset(sources))
        if key not in self._changes:
            revisions = (self.history.deployment(name, each) for each in key[2])
            self._changes[key] = layouts.compare(filter(None, revisions), target)
        return self._changes[key]


def switching_sites(inputs: GateInput) -> list[SiteKey]:
    """Return the lagging sites, and those that get their first replica in a joint switch."""
    keys = {key for key in inputs.lagging if key[1] != ANY_SITE}
    if joint := {name for name, site in inputs.lagging if site == ANY_SITE}:
        placed = ((deployment_of(slot), node) for slot, node in inputs.placed.places.items())
        hosts = ((name, inputs.statuses[node].site) for name, node in placed if name in joint)
        keys.update(filter(inputs.is_joint, hosts))
    return sorted(key for key in keys if inputs.sites[key[1]].devices)


def find_waits(inputs: GateInput) -> dict[SiteKey, SiteWait]:
    """Return why each site may not switch yet, apart from its turn in the rollout."""
    keys = switching_sites(inputs)
    unplaced = _unplaced_workloads(inputs) if keys else {}
    waits = {key: wait for key in keys if (wait := next(_waits(inputs, key, unplaced), None))}
    joint = list(filter(inputs.is_joint, keys))
    causes = {key: waits[key] for key in joint if key in waits}
    causes |= dict.fromkeys(find_blocking(inputs.targets, inputs.held, inputs.sites), IS_HELD)
    for name in (name for name, site in inputs.lagging if site == ANY_SITE):
        own = [(site, wait) for (other, site), wait in causes.items() if other == name]
        if not own:
            continue
        site, wait = min(own, key=lambda each: (not each[1].needs_operator, each))
        shared = wait.shared_from(site)
        waits = {key: shared for key in joint if key[0] == name} | waits
    return waits


def describe_silent(devices: Sequence[DeviceStatus]) -> str:
    """Return what ends a wait for devices that do not work, and which of them are sick."""
    recovery = describe_recovery([each.name for each in devices])
    sick = join_truncated(f"{each.name} is sick" for each in devices if each.sickness)
    return f"{recovery} ({sick})" if sick else recovery


def _is_older(inputs: GateInput, name: str, site: str) -> bool:
    own = inputs.lagging.get((name, site)) or inputs.lagging[name, ANY_SITE]
    return inputs.target(name, site).version < own.version


def _skips_gate(inputs: GateInput, name: str, site: str) -> bool:
    """Return whether a site switches in its turn, even if its new replicas cannot start."""
    own = inputs.lagging.get((name, site)) or inputs.lagging[name, ANY_SITE]
    if _is_older(inputs, name, site) and (name, site) not in inputs.held:
        return True
    if not (inputs.sites[site].assigned.get(name) or inputs.is_joint((name, site))):
        return True  # nothing serves there
    listed = inputs.sites[site].switches.get(name)
    if listed and is_blocked(listed, inputs.sites[site].devices):
        return True
    sources = {own.version, *inputs.sites[site].revisions_in_use(name)}
    return inputs.change(name, site, sources).is_one_sided


def _waits(
    inputs: GateInput, key: SiteKey, unplaced: Mapping[SiteKey, set[str]]
) -> Iterator[SiteWait]:
    name, site = key
    devices = inputs.sites[site].devices
    if outdated := [each.name for each in devices if each.schema < layouts.SWITCH_SCHEMA]:
        yield SiteWait(OUTDATED, f"waits until {describe_upgrade(outdated)}")
    if any(device.device in inputs.last and inputs.last[device.device].ahead for device in devices):
        yield SiteWait(NEEDED, "waits until its devices connect after their offline bundle")
    if _skips_gate(inputs, name, site):
        return
    change = inputs.change(name, site, inputs.sites[site].revisions_in_use(name))
    starting = {row.name for row in change.starting}
    unschedulable = starting & (unplaced.get(key, set()) | unplaced.get((name, ANY_SITE), set()))
    is_urgent = name in inputs.emergencies or _is_older(inputs, name, site)
    if silent := [each for each in devices if not each.is_working]:
        owned = (each for device in silent for each in _workloads_on(inputs, name, device))
        blocked = change.blocked_workloads(owned, has_quorum=_has_quorum(inputs, site))
        reason = f"waits until {describe_silent(silent)}"
        if blocked or unschedulable or len(silent) == len(devices):
            yield SiteWait(NEEDED, reason)
        elif not is_urgent:
            yield SiteWait(OFFLINE, reason)
    if names := join_truncated(sorted(unschedulable)):
        yield SiteWait(UNSCHEDULABLE, f"waits until a device can run {names}")
    if is_urgent:
        return
    for device in devices:
        yield from _unsettled(inputs, name, device)
    answers = (_answer(device, inputs.target(name, site)) for device in devices)
    yield from sorted(filter(None, answers), key=lambda e: e.code not in conditions.DELAY_HOLDS)


def _has_quorum(inputs: GateInput, site: str) -> bool:
    voters = inputs.voters[site].voters if site in inputs.voters else ()
    working = sum(e.is_working and e.device in voters for e in inputs.sites[site].devices)
    return not voters or working >= quorum_size(len(voters))


def _workloads_on(inputs: GateInput, name: str, device: DeviceStatus) -> Iterator[str]:
    """Yield the workloads of a deployment that a device reports or is assigned."""
    for replicas in (device.replicas, device.assigned_replicas(inputs.last)):
        yield from (each.workload for each in replicas if each.deployment == name)


def _unsettled(inputs: GateInput, name: str, device: DeviceStatus) -> Iterator[SiteWait]:
    if any(e.hand_to and deployment_of(e.slots[0]) == name for e in device.data or ()):
        yield SiteWait(PREPARING, f"waits until {device.name} has moved its data")
    assigned = {each.slot for each in device.assigned_replicas(inputs.last)}
    for replica in device.replicas:
        if replica.deployment == name and replica.slot not in assigned:
            yield SiteWait(PREPARING, f"waits until {replica.slot} has settled on one device")


def _answer(device: DeviceStatus, target: Deployment) -> SiteWait | None:
    status = layout_status(device, target.name)
    if status is None or status.prepared_for != target.version or device.is_report_outdated:
        return SiteWait(PREPARING, f"waits until {device.name} confirms revision {target.version}")
    if not status.hold:
        return None
    code = status.hold if status.hold in conditions.DELAY_HOLDS else PREPARING
    return SiteWait(code, f"waits for {device.name}: {status.reason}")


def _unplaced_workloads(inputs: GateInput) -> dict[SiteKey, set[str]]:
    """Return the workloads that would have no replica at a site, or lose one that is assigned.

    The key for numbered replicas is `ANY_SITE`.
    """

    def key_of(slot: str) -> SiteKey:
        return deployment_of(slot), site_and_number(slot)[0] or ANY_SITE

    slots = {each.slot for each in inputs.placed.unplaced if parts_of(each.slot)[1] != "@"}
    assigned = {place.slot for each in inputs.last.values() for place in each.replicas}
    placed = {(key_of(e), workload_of(e)) for e in inputs.placed.places if e not in slots}
    unplaced: dict[SiteKey, set[str]] = {}
    for slot in slots:
        if slot in assigned or (key_of(slot), workload_of(slot)) not in placed:
            unplaced.setdefault(key_of(slot), set()).add(workload_of(slot))
    return unplaced
