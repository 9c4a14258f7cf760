"""The deploy preview (`edgectl plan`): what would change for each replica.

- A *new* replica is not scheduled yet, a *moved* one changes device, a *changed* one gets a new
  container on the same device, an *unchanged* one keeps its container, and a *removed* one stops.
  `edge.rollout.replacement` decides which containers are kept, as on the device.
- A replica that cannot be scheduled has a reason for each device. A workload with no schedulable
  replica is listed in `hopeless`, and rejected before signing.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Literal

import msgspec

from edge import manifest, placement
from edge.documents import Deployment
from edge.model import Workload
from edge.names import NodeName, Slot, slot_order, workload_of
from edge.placement import NodeView, Placement, slot_kinds
from edge.placement.assignment import explain_together
from edge.rollout import replacement
from edge.status import replicated_data, revision_diff
from edge.status.revision_diff import SectionDiff
from edge.tools.ctl.compose import privileges
from edge.tools.ctl.deploy.revisions import overrides
from edge.tools.ctl.failover.prediction import Prediction
from edge.tools.ctl.fleet import approval
from edge.tools.ctl.fleet.missing_labels import find_missing_labels
from edge.tools.ctl.rollout import offline_jobs
from edge.util.text_utils import names_by_reason

NO_WORKLOADS: Mapping[Slot, Workload] = frozendict()
ReplicaChangeKind = Literal["new", "moved", "changed", "unchanged", "removed"]


class ReplicaChange(msgspec.Struct, frozen=True, kw_only=True):
    """The planned change of one replica; ``node`` is its new device, "" if it is removed."""

    slot: Slot
    workload: str
    kind: ReplicaChangeKind
    node: str
    before: str = ""
    wave: int = 0
    """The rollout wave that updates the replica, from 1; 0 without a rollout or a change."""
    order: Literal["", "start-first", "stop-first"] = ""
    """The order in which the container is replaced; "" if it is not replaced."""
    pull: int | None = None
    """Compressed bytes to download; None if unknown."""
    is_switched: bool = False
    """Whether a layout switch stops or starts it, after asking the ``busy`` probes."""


class SiteSwitch(msgspec.Struct, frozen=True, kw_only=True):
    """The layout switch that a site needs, with the workloads that it stops and starts."""

    site: str
    stops: tuple[str, ...]
    starts: tuple[str, ...]
    is_joint: bool = False
    """Whether all sites switch together."""
    offline: tuple[str, ...] = ()
    """The offline or sick devices that the site will wait for."""
    is_closed: bool = False
    """Whether all those devices are only switched off until the site opens."""
    blocked: tuple[str, ...] = ()
    """The new workloads that cannot start without those devices."""
    skips_gate: bool = False
    """Whether the site stops its old replicas without waiting for those devices."""
    outdated: tuple[str, ...] = ()
    """The devices that must finish an upgrade first."""


class Separation(msgspec.Struct, frozen=True, kw_only=True):
    """One way in which a command would take a replica from its data."""

    problem: str
    remedy: str
    """How to keep the data."""
    workload: str = ""
    node: str = ""
    """With ``workload``: the device that the scheduler must allow it to leave."""


class NetworkPolicyChange(msgspec.Struct, frozen=True, kw_only=True):
    """A workload's permission to connect to a service's ports: new, unchanged or removed."""

    caller: str
    """The client as ``deployment/workload``, or ``deployment/*`` for all its workloads."""
    service: str
    ports: tuple[str, ...]
    kind: ReplicaChangeKind


class SiteDownload(msgspec.Struct, frozen=True, kw_only=True):
    """An estimate of the bytes that a site downloads for the ``devices`` that need an image."""

    site: str
    devices: int
    bytes: int | None
    """None if the size of an image is unknown."""
    is_upper_bound: bool = False
    """Whether the hub may send much less, such as a delta that it has not made yet."""


class SiteOverview(msgspec.Struct, frozen=True, kw_only=True):
    """The summary of a deploy to many sites; ``lines`` is empty if there are few."""

    lines: tuple[str, ...] = ()
    waves: str = ""
    line_sites: Mapping[str, str] = {}
    """The site that each line about voters or an unschedulable replica concerns, if only one."""


class DeployPlan(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that `edgectl plan` shows; most field names are keys of its JSON."""

    name: str
    version: int
    """The revision to be signed, or the current one if nothing changes."""
    is_new_version: bool
    changes: tuple[ReplicaChange, ...]
    unplaced: tuple[str, ...] = ()
    """For each replica or per-device workload that cannot be scheduled, the reason why."""
    unplaced_summary: tuple[str, ...] = ()
    """The same reasons, each only once, with all replicas that it applies to."""
    hopeless: tuple[str, ...] = ()
    """The names of the workloads of which no replica can be scheduled."""
    weakenings: tuple[str, ...] = ()
    new_weakenings: tuple[str, ...] = ()
    """The security warnings that the previous revision did not have."""
    notes: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    """Warnings about data that the deploy would leave behind or expose, and skipped devices."""
    secrets: tuple[str, ...] = ()
    """Notes on secrets: which were never set, and which this deploy will encrypt."""
    approvals: tuple[str, ...] = ()
    """Those of `secrets` that name one approved device each. Only they grow with the fleet."""
    prospects: tuple[Prediction, ...] = ()
    """How each workload fails over when a device goes down."""
    voters: tuple[str, ...] = ()
    """Notes on the sites that get their first quorum members (voters) with this deploy."""
    calls: tuple[NetworkPolicyChange, ...] = ()
    """The connections between workloads that the network policy allows, and how they change."""
    call_notes: tuple[str, ...] = ()
    """Notes on network connections that may not behave as expected."""
    parts: tuple[SectionDiff, ...] = ()
    """The field-by-field diff against the current revision."""
    course: tuple[str, ...] = ()
    """A description of the rollout and its waves."""
    switches: tuple[SiteSwitch, ...] = ()
    losses: tuple[str, ...] = ()
    """The expected downtime of each workload."""
    pulls: tuple[str, ...] = ()
    """The expected image downloads."""
    site_downloads: tuple[SiteDownload, ...] = ()
    shortages: tuple[str, ...] = ()
    """Warnings about devices that may have too little memory or disk space."""
    overview: SiteOverview = SiteOverview()
    values: tuple[str, ...] = ()
    """The values that replicas get, in the preview of one site."""
    known_notes: frozenset[str] = frozenset()
    """The notes, security warnings and predictions that hold for the running revision too."""

    @property
    def switched_workloads(self) -> set[tuple[str, str]]:
        """Return the site and the name of each workload that a layout switch starts."""
        return {(each.site, name) for each in self.switches for name in each.starts}

    @property
    def brief_secrets(self) -> tuple[str, ...]:
        """Return `secrets`, with most of a large number of approvals only counted."""
        return approval.summarise_approvals(self.secrets, self.approvals)


def make_deploy_plan(
    before: Deployment | None,
    after: Deployment,
    placed: Placement,
    where: Mapping[Slot, NodeName],
    runs: Mapping[Slot, Workload] = NO_WORKLOADS,
) -> DeployPlan:
    """Return the deploy preview: which replicas are added, moved, changed or removed.

    ``where`` maps each replica ID to its current device. ``runs`` has the workloads of the replicas
    that rolled back from the previous revision.
    """
    old = before.workloads_by_name if before else {}
    failures = placed.unplaced + placed.unmatched
    return DeployPlan(
        name=after.name,
        version=after.version,
        is_new_version=before is None or before.version != after.version,
        changes=tuple(_changes(old, runs, after, placed, where)),
        unplaced=tuple(map(placement.explain, failures)),
        unplaced_summary=tuple(explain_together(failures)),
        hopeless=_unschedulable_workloads(after, placed),
        weakenings=_grouped_by_text(after.workloads, manifest.weakenings),
        new_weakenings=_new_weakenings(old.values(), after.workloads),
        notes=_grouped_by_text(after.workloads, lambda each: _notes(after, each)),
        parts=revision_diff.diff_revisions(
            overrides.without_records(before) if before else None, overrides.without_records(after)
        ),
    )


def mark_kept_containers(
    plan: DeployPlan,
    before: Deployment | None,
    after: Deployment,
    runs: Mapping[Slot, Workload],
    nodes: Mapping[NodeName, NodeView],
) -> DeployPlan:
    """Return a plan in which replicas that keep their container are marked as unchanged.

    A workload can change without effect on some devices, because of per-site or per-device values,
    or a site's hold. ``runs`` has the running workload of each replica that is on an older revision
    than ``before``.
    """
    old = before.workloads_by_name if before else {}
    new = after.workloads_by_name

    def is_kept(change: ReplicaChange) -> bool:
        running = runs.get(change.slot, old.get(change.workload))
        if change.kind != "changed" or running is None:
            return False
        wanted = new[change.workload]
        device = nodes.get(NodeName(change.node))
        differs_by_device = any(each.values or each.held for each in (running, wanted))
        return differs_by_device and replacement.can_keep_container(running, wanted, device)

    changes = (
        msgspec.structs.replace(e, kind="unchanged") if is_kept(e) else e for e in plan.changes
    )
    return msgspec.structs.replace(plan, changes=tuple(changes))


def add_missing_labels(
    plan: DeployPlan, deployment: Deployment, nodes: Collection[NodeView]
) -> DeployPlan:
    """Warn of the devices that are left out because they lack a label's value."""
    skipped = (each.text for each in find_missing_labels((deployment,), nodes))
    return msgspec.structs.replace(plan, warnings=(*plan.warnings, *skipped))


def without_compose_defaults(
    plan: DeployPlan, before: Deployment | None, after: Deployment, *, is_compose: bool = True
) -> DeployPlan:
    """Return a plan with one note instead of security warnings about Docker's default privileges.

    For a Compose file (``is_compose``), this covers all workloads. For a manifest, it covers only
    those that `edgectl import` or `convert` wrote with these defaults.
    """
    plain = {e.name for e in after.workloads if is_compose or privileges.has_imported_defaults(e)}
    if not plain:
        return plan

    def strip(workload: Workload) -> Workload:
        return privileges.without_defaults(workload) if workload.name in plain else workload

    old = map(strip, before.workloads if before else ())
    new = tuple(map(strip, after.workloads))
    has_defaults = any(e.security.root_capabilities for e in after.workloads if e.name in plain)
    note = privileges.DEFAULTS_NOTE if is_compose else privileges.IMPORTED_DEFAULTS_NOTE
    return msgspec.structs.replace(
        plan,
        weakenings=_grouped_by_text(new, manifest.weakenings),
        new_weakenings=_new_weakenings(old, new),
        notes=(*plan.notes, note) if has_defaults else plan.notes,
    )


def _changes(
    old: Mapping[str, Workload],
    runs: Mapping[Slot, Workload],
    after: Deployment,
    placed: Placement,
    where: Mapping[Slot, NodeName],
) -> Iterable[ReplicaChange]:
    new = after.workloads_by_name
    kept = {name for name in new if _is_kept(old.get(name), new[name])}
    unplaced = {each.slot for each in placed.unplaced}
    for slot in sorted(placed.places.keys() | where.keys(), key=slot_order):
        name = workload_of(slot)
        node = placed.places.get(slot, "")
        current = where.get(slot, "")
        if not node and slot in unplaced:
            continue  # explained in `unplaced`
        is_same = _is_kept(runs[slot], new.get(name)) if slot in runs else name in kept
        kind = _kind(node, current, is_same=is_same)
        yield ReplicaChange(slot=slot, workload=name, kind=kind, node=node, before=current)


def _is_kept(old: Workload | None, new: Workload | None) -> bool:
    """Return whether a device keeps a replica's existing container in the new revision."""
    if old is None or new is None:
        return False
    return old is new or replacement.can_keep_container(old, new)


def _kind(node: str, current: str, *, is_same: bool) -> ReplicaChangeKind:
    if not node:
        return "removed"
    if not current:
        return "new"
    if node != current:
        return "moved"
    return "unchanged" if is_same else "changed"


def _unschedulable_workloads(after: Deployment, placed: Placement) -> tuple[str, ...]:
    running = {workload_of(slot) for slot in placed.places}
    running |= {
        workload_of(each.slot)
        for each in placed.unplaced
        if each.waits_for or offline_jobs.awaits_site(after, each.slot, each.reasons.values())
    }
    wanted = (each.name for each in after.workloads if slot_kinds.is_active(each))
    return tuple(name for name in wanted if name not in running)


def _notes(deployment: Deployment, workload: Workload) -> tuple[str, ...]:
    owner = replicated_data.replicating_workload(deployment, workload)
    return manifest.notes(workload, is_replicated=owner is not None)


def _new_weakenings(old: Iterable[Workload], new: Iterable[Workload]) -> tuple[str, ...]:
    """Return the security warnings that the workloads did not have before."""
    earlier = {each.name: manifest.weakenings(each) for each in old}

    def added(workload: Workload) -> tuple[str, ...]:
        known = earlier.get(workload.name, ())
        return tuple(each for each in manifest.weakenings(workload) if each not in known)

    return _grouped_by_text(new, added)


def _grouped_by_text(
    workloads: Iterable[Workload], describe: Callable[[Workload], tuple[str, ...]]
) -> tuple[str, ...]:
    """Merge identical per-workload messages into lines of the form ``web, db: message``."""
    names_by_text = names_by_reason((e.name, text) for e in workloads for text in describe(e))
    return tuple(f"{', '.join(names)}: {each}" for each, names in names_by_text.items())
