"""Predicts a deploy's impact: rollout waves, update order and downtime.

With *start-first* the new replica is healthy before the old one stops, so there is no
downtime. With *stop-first* the old one stops first. The device decides by
`edge.rollout.order`; without a rollout it is always stop-first. Times are estimates and
are labelled as such. For download sizes see `edge.tools.ctl.deploy.previews.image_pulls`.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from functools import cached_property
from typing import Literal

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from edge.documents import Deployment, schemas
from edge.model import Workload
from edge.model.virtual_machines import KVM_DEVICE
from edge.names import NodeName, Slot, replica_of
from edge.placement import Held, NodeView, layouts, slot_kinds
from edge.placement.views import SYSTEM_RESERVED_MEMORY
from edge.rollout import order, strategies, waves
from edge.rollout.shapes import Rollout
from edge.secrets import secret_values
from edge.status import revision_diff
from edge.tools.ctl.deploy.previews.plan import DeployPlan, ReplicaChange
from edge.util import units
from edge.util.text_utils import join_truncated

CONTAINER_START_SECONDS = 2.0
"""Estimated seconds to start a container; small boards take one to three."""
SECONDS_TO_HEALTHY_WITHOUT_PROBE = 1.0
"""Seconds until a replica without a health check counts as healthy."""


class UpdateOrder(msgspec.Struct, frozen=True, kw_only=True):
    """Whether a replica is updated start-first or stop-first, and why."""

    order: Literal["start-first", "stop-first"]
    why: str


def update_order(
    workload: Workload, rollout: Rollout | None, image_volumes: tuple[str, ...] = ()
) -> UpdateOrder:
    """Return whether a workload's replicas are updated start-first or stop-first, and why.

    ``image_volumes`` are the `VOLUME` paths at which the old container has data.
    """
    if rollout is None:
        return UpdateOrder(order="stop-first", why="the manifest has no [rollout] table")
    if clash := order.clash(workload, rollout):
        return UpdateOrder(order="stop-first", why=clash)
    if image_volumes and order.stops_for_image_volumes(rollout, workload.order):
        why = f"the old replica has data in {image_volumes[0]}, a VOLUME of its image"
        return UpdateOrder(order="stop-first", why=why)
    if strategies.get_strategy(rollout.strategy).has_two_sets:
        return UpdateOrder(order="start-first", why="old and new replicas both run until promotion")
    is_explicit = "start-first" in {workload.order, rollout.order}
    why = "set in the manifest" if is_explicit else "old and new replicas can run together"
    return UpdateOrder(order="start-first", why=why)


def estimate_downtime(workload: Workload) -> float:
    """Estimate the seconds of downtime in a stop-first update.

    This assumes the full stop timeout; a process that handles its signal exits sooner.
    """
    return workload.stop_after + estimate_startup(workload)


def estimate_startup(workload: Workload) -> float:
    """Estimate the seconds until a new replica is healthy."""
    health = workload.health
    return CONTAINER_START_SECONDS + (health.every if health else SECONDS_TO_HEALTHY_WITHOUT_PROBE)


MAX_DEVICE_WARNINGS_SHOWN = 5  # further devices are only counted


class ImpactInput(Struct, frozen=True, kw_only=True, dict=True):
    """The old and new revision of a deployment, and the state of the fleet."""

    before: Deployment | None
    after: Deployment
    nodes: Mapping[NodeName, NodeView]
    others: Mapping[Slot, Held] = field(default_factory=dict)
    """Replica ID → device and workload, for the replicas of all other deployments."""
    older_workloads: Mapping[Slot, Workload] = field(default_factory=dict)
    """Replica ID → workload, for replicas that were rolled back to an older revision."""
    unavailable: frozenset[str] = frozenset()
    """The devices that are offline, or that their neighbours report as down."""
    reconnecting: frozenset[str] = frozenset()
    """Those of `unavailable` that the hub may just not have seen since its restart."""
    closed: frozenset[str] = frozenset()
    """Those of `unavailable` that are switched off until their site opens."""
    free_disk: Mapping[NodeName, int] = field(default_factory=dict)
    """Free bytes in the image store, for the devices that report it."""
    missing_secrets: frozenset[str] = frozenset()
    """Secrets that were never set, as ``deployment/name``."""
    image_volumes: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Workload name → the `VOLUME` paths of its image that get an automatic volume."""
    old_image_volumes: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Workload name → the `VOLUME` paths that had an automatic volume in the previous revision."""

    @property
    def rollout_settings(self) -> Rollout | None:
        """Return the rollout settings, or None if there is no revision to roll back to."""
        return self.after.rollout if self.after.fallback else None

    def unset_secrets(self, workload: Workload) -> list[str]:
        """Return the fleet-wide secrets of a workload that were never set."""
        names = secret_values.fleet_wide_values(self.after.name, [workload])
        return sorted(self.missing_secrets & names)

    @cached_property
    def old_workloads(self) -> Mapping[str, Workload]:
        return self.before.workloads_by_name if self.before else {}

    def running_workload(self, change: ReplicaChange) -> Workload | None:
        """Return the workload definition that a replica runs before the deploy."""
        return self.older_workloads.get(change.slot, self.old_workloads.get(change.workload))

    @cached_property
    def new_workloads(self) -> Mapping[str, Workload]:
        return self.after.workloads_by_name


def add_rollout_impact(plan: DeployPlan, inputs: ImpactInput) -> DeployPlan:
    """Return the deploy preview with rollout waves, update orders, downtime and warnings."""
    changes = tuple(_with_waves_and_orders(inputs, plan.changes))
    staged = replace(plan, changes=_with_switch_waves(plan, inputs, changes))
    return replace(
        staged,
        course=tuple(_describe_rollout(staged, inputs)),
        losses=tuple(_describe_downtime(staged, inputs)),
        shortages=truncate_device_warnings(_memory_shortages(staged, inputs)),
        notes=(*staged.notes, *_too_old_devices(staged, inputs), *_emulated(staged, inputs)),
        warnings=(*_empty_first_wave(staged, inputs), *_short_deadline(inputs.after)),
    )


def _short_deadline(deployment: Deployment) -> Iterator[str]:
    rollout = deployment.rollout
    for each in deployment.workloads:
        if rollout and each.health and each.health.start_period > rollout.progress_deadline:
            deadline = units.format_exact_duration(rollout.progress_deadline)
            yield (
                f"{each.name}: an update fails after {deadline}, before its `start_period` ends;"
                " raise `progress_deadline`"
            )


def _empty_first_wave(plan: DeployPlan, inputs: ImpactInput) -> Iterator[str]:
    """Warn if the first wave's percentage selects no device. Later waves may be empty."""
    rollout = inputs.after.rollout
    nodes = {each.node for each in plan.changes if each.node}
    if rollout is None or rollout.waves[0].nodes or not nodes:
        return
    if all(waves.lot(plan.name, node) >= rollout.waves[0].share for node in nodes):
        yield (
            f"wave 1 ({revision_diff.format_wave(rollout.waves[0])}) has no device that runs"
            f' {plan.name}, so updates can pause there; begin `waves` with a count, such as "1"'
        )


def _devices(inputs: ImpactInput, changes: Iterable[ReplicaChange]) -> list[NodeView]:
    """Return the devices that the changes place replicas on, sorted by name."""
    names = {NodeName(each.node) for each in changes}
    return [inputs.nodes[name] for name in sorted(names & inputs.nodes.keys())]


def _too_old_devices(plan: DeployPlan, inputs: ImpactInput) -> Iterator[str]:
    """Warn of devices whose edge-node is too old for a feature that the new revision uses."""
    number, name = schemas.required_schema(inputs.after)
    unmoved = _devices(inputs, (each for each in plan.changes if each.node == each.before))
    old = [each.name for each in unmoved if 0 < each.schema < number]
    if old and plan.is_new_version:
        why = f"edge-node there is too old for `{name}`; upgrade it"
        yield f"{join_truncated(old)} will stay on the previous revision: {why}"


def _emulated(plan: DeployPlan, inputs: ImpactInput) -> Iterator[str]:
    """Yield a note where a virtual machine would run without KVM acceleration."""
    for name in sorted(each.name for each in inputs.after.workloads if each.disk):
        views = _devices(inputs, (each for each in plan.changes if each.workload == name))
        slow = [each.name for each in views if each.is_known and KVM_DEVICE not in each.devices]
        if slow:
            yield f"{name}: no {KVM_DEVICE} on {join_truncated(slow)}: the VM is emulated and slow"


def _workload_order(inputs: ImpactInput, name: str) -> UpdateOrder:
    """Return the order in which devices replace a workload's replicas."""
    old = inputs.old_workloads.get(name)
    if old and old.failover == "strict" and inputs.after.rollout:
        return UpdateOrder(order="stop-first", why=order.never_beside(old))
    paths = inputs.old_image_volumes.get(name, ())
    usual = update_order(inputs.new_workloads[name], inputs.after.rollout, paths)
    is_layout_edit = inputs.before and layouts.stops_first(inputs.before, inputs.after, name)
    if is_layout_edit and usual.order == "start-first":
        return UpdateOrder(order="stop-first", why="its volumes, group or failover change")
    return usual


def _with_waves_and_orders(
    inputs: ImpactInput, changes: Iterable[ReplicaChange]
) -> Iterator[ReplicaChange]:
    rollout = inputs.rollout_settings
    orders: dict[str, str] = {}
    for change in changes:
        is_kept = change.kind == "unchanged" and not _health_check_changed(inputs, change)
        if is_kept or change.kind == "removed":
            yield change
            continue
        wave = 0
        order = ""
        view = inputs.nodes.get(NodeName(change.node))
        if rollout is not None:
            site = view.site if view else ""
            wave = waves.wave_of(inputs.after.name, rollout, change.node, site) + 1
        if change.kind == "changed" and change.is_switched:
            order = "stop-first"
        elif change.kind == "changed":
            if change.workload not in orders:
                orders[change.workload] = _workload_order(inputs, change.workload).order
            order = orders[change.workload]
        yield replace(change, wave=wave, order=order)


def _with_switch_waves(
    plan: DeployPlan, inputs: ImpactInput, changes: tuple[ReplicaChange, ...]
) -> tuple[ReplicaChange, ...]:
    """Move the replicas of each layout switch to the first wave that reaches one of them."""
    is_joint = any(each.is_joint for each in plan.switches)
    switched = (e for e in changes if e.is_switched and e.wave)
    sites = {e: "" if is_joint else inputs.nodes[NodeName(e.node)].site for e in switched}
    first = {sites[each]: each.wave for each in sorted(sites, key=lambda e: -e.wave)}
    return tuple(replace(e, wave=first[sites[e]]) if e in sites else e for e in changes)


def _health_check_changed(inputs: ImpactInput, change: ReplicaChange) -> bool:
    """Return whether a replica keeps its container but gets a different health check."""
    current = inputs.running_workload(change)
    return current is not None and current.health != inputs.new_workloads[change.workload].health


def _describe_rollout(plan: DeployPlan, inputs: ImpactInput) -> Iterator[str]:
    """Yield a summary of the rollout settings, then each wave with its devices."""
    is_gradual = any(e.kind == "changed" and not e.is_switched for e in plan.changes)
    if inputs.after.has_default_rollout and is_gradual:
        yield "one device first; a failed replica rolls back, unless it has started on data"
    rollout = inputs.rollout_settings
    touched = [each for each in plan.changes if each.wave]
    if rollout is None or not touched:
        return
    rollback = f"rolls back to revision {inputs.after.fallback}"
    on_failure = "pauses" if rollout.on_failure == "pause" else rollback
    how = f"{rollout.strategy}, {_describe_limits(rollout)}"
    if any(each.is_switched for each in touched):
        how = f"{how}, except in a layout switch" if is_gradual else "each site all at once"
    yield f"{how}; {_describe_conditions(rollout)}; {on_failure} if a replica fails"
    for number, wave in enumerate(rollout.waves, start=1):
        names = sorted({each.node for each in touched if each.wave == number})
        devices = join_truncated(names) if names else "no replica changes"
        yield f"wave {number} ({revision_diff.format_wave(wave)}): {devices}"


def _describe_limits(rollout: Rollout) -> str:
    alone = ", one at a time per site" if rollout.group_by == "site" else ""

    limit = revision_diff.format_max_unavailable(rollout.max_unavailable)
    count = f"at most {limit} unavailable{alone}"
    if strategies.get_strategy(rollout.strategy).has_two_sets:
        kept = units.format_exact_duration(rollout.keep_for)
        count = f"old replicas run until {kept} after promotion"
    return count


def _describe_conditions(rollout: Rollout) -> str:
    proof = f"replicas must stay healthy for {units.format_exact_duration(rollout.healthy_for)}"
    if rollout.fail_on:
        proof += f" from their first reading, without firing {', '.join(rollout.fail_on)}"
    if not (window := rollout.window):
        return proof
    if window.templates:
        return f"{proof}; starts only in each site's update window"
    when = f"{window.opens}, {window.zone}, for {units.format_exact_duration(window.lasts)}"
    return f"{proof}; starts only in its update window ({when})"


def _describe_downtime(plan: DeployPlan, inputs: ImpactInput) -> Iterator[str]:
    for name in sorted({e.workload for e in plan.changes if e.is_switched and e.node}):
        workload = inputs.new_workloads[name]
        if workload.run is None:
            yield f"{name}: no replica at a switching site for about {_format_downtime(workload)}"
    gradual = [each for each in plan.changes if each.order and not each.is_switched]
    changed = {each.workload for each in gradual}
    placed = Counter(each.workload for each in plan.changes if each.node)
    for name in sorted(changed):
        workload = inputs.new_workloads[name]
        rollout = inputs.rollout_settings
        unset = inputs.unset_secrets(workload)
        if unset and rollout is None:  # the hub places neither new nor old replica
            yield f"{name}: stops now, and starts when secret {join_truncated(unset)} is set"
            continue
        old_run = inputs.old_workloads.get(name, workload).run
        if old_run and old_run.is_once:  # it serves nobody
            continue
        if workload.leader:
            yield f"{name}: the standbys restart in turn, then the leader; writes pause briefly"
            continue
        own = [each for each in gradual if each.workload == name]
        update = _workload_order(inputs, name)
        prefix = f"{name}: {update.order}, because {update.why}"
        if update.order == "start-first":
            memory = _extra_memory(inputs, name)
            note = f"; needs {units.format_exact_size(memory)} more memory during the update"
            yield f"{name}: no downtime (start-first: {update.why}){note if memory else ''}"
            continue
        largest_wave = max(Counter(each.wave for each in own).values())
        at_once = _max_unavailable(plan, rollout, largest_wave)
        if not at_once:
            yield f"{prefix}: the old replica is never replaced, as max_unavailable is 0"
            continue
        serve = _serving(workload, placed[name], at_once)
        is_stateless = not inputs.old_image_volumes.get(name)
        if workload.health and is_stateless and order.stops_only_for_ports(workload):
            serve += f'; for no downtime, give {name} order = "start-first"'
        yield f"{prefix}: each replica is down for about {_format_downtime(workload)}{serve}"


def _format_downtime(workload: Workload) -> str:
    stop = units.format_duration(workload.stop_after)
    start = units.format_duration(estimate_startup(workload))
    parts = f"up to {stop} to stop, {start} to start"
    return f"{units.format_duration(estimate_downtime(workload))} (an estimate: {parts})"


def _extra_memory(inputs: ImpactInput, name: str) -> int:
    """Return the extra bytes of memory needed while old and new replicas both run.

    In a blue-green rollout the old replica counts as the extra one, otherwise the new replica.
    """
    rollout = inputs.rollout_settings
    new = inputs.new_workloads[name]
    is_blue_green = rollout is not None and strategies.get_strategy(rollout.strategy).has_two_sets
    return (inputs.old_workloads.get(name, new) if is_blue_green else new).reserved


def _max_unavailable(plan: DeployPlan, rollout: Rollout | None, count: int) -> int:
    """Return how many of ``count`` replicas may be unavailable at once."""
    if rollout is None:
        return count
    replicas = sum(bool(each.node) for each in plan.changes)
    return min(count, waves.allowed(rollout.max_unavailable, replicas))


def _serving(workload: Workload, placed: int, at_once: int) -> str:
    if workload.every and workload.replicas:
        return f", {at_once} of {placed} replicas at a time"
    if workload.every:
        what = "devices" if slot_kinds.is_per_device(workload) else "sites"
        return f", {at_once} of {placed} {what} at a time"
    left = placed - at_once
    if left <= 0:
        return "; no other replica serves meanwhile"
    return f"; {left} of {placed} replicas keep serving"


def _memory_shortages(plan: DeployPlan, inputs: ImpactInput) -> Iterator[str]:
    """Yield the devices that lack the memory to run old and new replica together."""
    promised: Counter[str] = Counter()
    for held in inputs.others.values():
        promised[held.node] += held.workload.reserved
    for change in plan.changes:
        if change.node:
            promised[change.node] += inputs.new_workloads[change.workload].reserved
    for change in plan.changes:
        node = inputs.nodes.get(NodeName(change.node))
        if change.order != "start-first" or node is None or not node.memory:
            continue
        memory = _extra_memory(inputs, change.workload)
        room = node.memory - SYSTEM_RESERVED_MEMORY - promised[change.node]
        if memory > max(room, 0):
            yield (
                f"{change.node} has {units.format_mib(max(room, 0))} of unreserved memory, "
                f"but a second copy of {replica_of(change.slot)} needs {units.format_mib(memory)}"
            )


def truncate_device_warnings(sentences: Iterable[str]) -> tuple[str, ...]:
    """Shorten a list of per-device warnings to the first few, plus "and N more devices"."""
    lines = list(sentences)
    more = len(lines) - MAX_DEVICE_WARNINGS_SHOWN
    return (*lines[:MAX_DEVICE_WARNINGS_SHOWN], *([f"and {more} more devices"] if more > 0 else []))
