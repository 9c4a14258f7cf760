"""What a plan means on each device: in which wave, in which order, who loses service.

*start-first*: the new copy is healthy before the old one stops, so nobody loses it.
*stop-first*: the old one stops, then the new one starts. Which of the two is decided
on the device by `edge.rollout.order`; without a rollout it is always stop-first.
Times are estimates and are called so. What has to be fetched: `edge.ctl.deploy.pulls`.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from functools import cached_property
from typing import Literal

import msgspec
from msgspec import Struct, field

from edge import secret_files
from edge.ctl.deploy import difference
from edge.ctl.deploy.plan import Change, Plan
from edge.ctl.output import units
from edge.documents import Deployment, schemas
from edge.legible import few
from edge.machines import KVM
from edge.model import Workload
from edge.names import NodeName, Slot, replica_of
from edge.placement import Held, NodeView, slot_kinds
from edge.placement.views import SYSTEM_RESERVE
from edge.rollout import order, strategies, waves
from edge.rollout.shapes import Rollout

START_TAKES = 2.0
"""Seconds until a container runs; boards take one to three."""
STEADY_AFTER = 1.0
"""Seconds until a replica without a health check counts as healthy."""


class Handover(msgspec.Struct, frozen=True, kw_only=True):
    """The order, and the reason as the end of a sentence."""

    order: Literal["start-first", "stop-first"]
    why: str


def handover(workload: Workload, rollout: Rollout | None) -> Handover:
    """Return how a replica of ``workload`` is replaced under these limits, if any."""
    if rollout is None:
        return Handover(order="stop-first", why="the manifest has no [rollout]")
    clash = order.clash(workload, rollout)
    if clash:
        return Handover(order="stop-first", why=clash)
    if strategies.of(rollout.strategy).has_two_sets:
        return Handover(order="start-first", why="both sets run until the promote")
    is_wish = rollout.order == "start-first"
    why = "the manifest says so" if is_wish else "two copies do not clash"
    return Handover(order="start-first", why=why)


def gap(workload: Workload) -> float:
    """Return for how many seconds nobody serves in a stop-first handover: an estimate.

    The stop is taken at its longest; a process that heeds its signal is gone sooner.
    """
    return workload.stop_after + starting(workload)


def starting(workload: Workload) -> float:
    """Return how long a new copy takes to be healthy, an estimate in seconds."""
    return START_TAKES + (workload.health.every if workload.health else STEADY_AFTER)


SHORT_MAX = 5  # devices without room that are told of; the rest are counted


class Ground(Struct, frozen=True, kw_only=True, dict=True):
    """The versions, and the fleet they meet."""

    before: Deployment | None
    after: Deployment
    nodes: Mapping[NodeName, NodeView]
    others: Mapping[Slot, Held] = field(default_factory=dict)
    """What runs besides this deployment."""
    runs: Mapping[Slot, Workload] = field(default_factory=dict)
    """What slots run that are not at the version before."""
    disks: Mapping[NodeName, int] = field(default_factory=dict)
    """Bytes free where images go, of devices that said so."""
    missing: frozenset[str] = frozenset()
    """Secrets that nobody ever set, as ``deployment/name``."""
    image_volumes: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Workload name → the `VOLUME` paths of its image that get an image volume."""
    old_image_volumes: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The same for `before`."""

    @property
    def limits(self) -> Rollout | None:
        """Return the limits that hold: without a way back there is no rollout."""
        return self.after.rollout if self.after.fallback else None

    def unset(self, workload: Workload) -> list[str]:
        """Return the secrets that a workload waits for until somebody sets them."""
        names = (f"{self.after.name}/{name}" for name in workload.secrets)
        return sorted(self.missing.intersection(names))

    @cached_property
    def old(self) -> Mapping[str, Workload]:
        """Return the workloads of the version before, by name."""
        workloads = self.before.workloads if self.before else ()
        return {each.name: each for each in workloads}

    def was(self, change: Change) -> Workload | None:
        """Return what a slot runs until now."""
        return self.runs.get(change.slot, self.old.get(change.workload))

    @cached_property
    def new(self) -> Mapping[str, Workload]:
        """Return the workloads of the new version, by name."""
        return {each.name: each for each in self.after.workloads}


def told(plan: Plan, ground: Ground) -> Plan:
    """Return the plan with waves and orders, and who loses service for how long."""
    changes = tuple(_staged(ground, each) for each in plan.changes)
    staged = msgspec.structs.replace(plan, changes=changes)
    return msgspec.structs.replace(
        staged,
        course=tuple(_course(staged, ground)),
        losses=tuple(_losses(staged, ground)),
        shortages=some(_memory_shortages(staged, ground)),
        notes=(
            *staged.notes,
            *_unread(staged, ground),
            *_hidden_by_secrets(staged, ground),
            *_emulated(staged, ground),
        ),
        warnings=(
            *_fresh_volumes(staged, ground),
            *_unmounted_volumes(staged, ground),
        ),
    )


def _fresh_volumes(plan: Plan, ground: Ground) -> Iterator[str]:
    """Yield where a second copy starts beside the one that has the image volumes."""
    beside = {each.workload for each in plan.changes if each.order == "start-first"}
    for name in sorted(beside):
        old = ground.old_image_volumes.get(name, ())
        if paths := [
            each for each in ground.image_volumes.get(name, ()) if each in old
        ]:
            yield (
                f"{name}: the new copy starts beside the old one, so it gets a fresh "
                f"volume for {few(paths)} (a VOLUME of its image). The old data stays "
                "in `edgectl volumes`. To keep using it, deploy with order = "
                '"stop-first" and a rolling or canary strategy; if it is not needed, '
                "add the path to `tmpfs`"
            )


def _unmounted_volumes(plan: Plan, ground: Ground) -> Iterator[str]:
    """Yield where a changed workload no longer mounts one of its image volumes."""
    changed = {each.workload for each in plan.changes if each.node}
    for name in sorted(changed & ground.old_image_volumes.keys()):
        new = ground.image_volumes.get(name, ())
        if paths := [
            each for each in ground.old_image_volumes[name] if each not in new
        ]:
            yield (
                f"{name}: the data in {few(paths)} (a VOLUME of its previous image) is "
                "no longer mounted. It stays in `edgectl volumes`; to keep using it, "
                "put the name shown there into `volumes`"
            )


def _unread(plan: Plan, ground: Ground) -> Iterator[str]:
    """Yield which devices keep the version before: they cannot read this one."""
    number, name = schemas.needed(ground.after)
    there = {NodeName(each.node) for each in plan.changes if each.node == each.before}
    old = [
        each
        for each in sorted(there & ground.nodes.keys())
        if 0 < ground.nodes[each].schema < number
    ]
    if old and plan.is_new_version:
        why = f"the edge-node there is too old for `{name}`: upgrade it"
        yield f"what {few(old)} runs stays at the version before: {why}"


def _hidden_by_secrets(plan: Plan, ground: Ground) -> Iterator[str]:
    """Yield a warning where a device is too old to mount a secret file alone."""
    for name, workload in sorted(ground.new.items()):
        paths = secret_files.needs_feature(workload)
        there = {NodeName(each.node) for each in plan.changes if each.workload == name}
        views = (ground.nodes[each] for each in sorted(there & ground.nodes.keys()))
        old = [
            each.name
            for each in views
            if paths and each.is_known and secret_files.FEATURE not in each.features
        ]
        if old:
            yield (
                f"{name}: on {few(old)} the secret {paths[0]} hides the rest of its "
                "folder and only the container's user can read it: upgrade edge-node "
                "there, and the hub"
            )


def _emulated(plan: Plan, ground: Ground) -> Iterator[str]:
    """Yield where a virtual machine runs without the processor's help."""
    for name in sorted(each.name for each in ground.after.workloads if each.disk):
        there = {NodeName(each.node) for each in plan.changes if each.workload == name}
        views = (ground.nodes[each] for each in sorted(there & ground.nodes.keys()))
        slow = [
            each.name for each in views if each.is_known and KVM not in each.devices
        ]
        if slow:
            yield f"{name}: no {KVM} on {few(slow)}: it is emulated, and much slower"


def _staged(ground: Ground, change: Change) -> Change:
    is_kept = change.kind == "unchanged" and not _is_probed_anew(ground, change)
    if is_kept or change.kind == "removed":
        return change
    wave, order, limits = 0, "", ground.limits
    if limits is not None:
        wave = waves.wave_of(ground.after.name, limits, change.node) + 1
    if change.kind == "changed":
        order = handover(ground.new[change.workload], ground.after.rollout).order
    return msgspec.structs.replace(change, wave=wave, order=order)


def _is_probed_anew(ground: Ground, change: Change) -> bool:
    """Return whether a container stays and has to prove itself by other probes."""
    was = ground.was(change)
    return was is not None and was.health != ground.new[change.workload].health


def _course(plan: Plan, ground: Ground) -> Iterator[str]:
    """Yield the limits in a sentence, then each wave with its devices."""
    limits, touched = ground.limits, [each for each in plan.changes if each.wave]
    if limits is None or not touched:
        return
    yield f"{limits.strategy}, {_limits(limits)}; {_failing(limits, ground.after)}"
    for number, wave in enumerate(limits.waves, start=1):
        names = sorted({each.node for each in touched if each.wave == number})
        whom = few(names) if names else "nobody yet"
        yield f"wave {number} ({difference.wave(wave)}): {whom}"


def _limits(limits: Rollout) -> str:
    alone = ", never two of one site" if limits.group_by == "site" else ""
    window = limits.window
    when = (
        f"; begins only while its window is open ({window.opens}, {window.zone}, "
        f"for {units.duration(window.lasts)})"
        if window
        else ""
    )
    count = f"at most {difference.limit(limits.max_unavailable)} away at a time{alone}"
    if strategies.of(limits.strategy).has_two_sets:
        kept = f"and {units.duration(limits.keep_for)} after it"
        count = f"the old set runs on until the promote {kept}"
    proof = f"each proves itself by {units.duration(limits.healthy_for)} of health"
    return f"{count}; {proof}{when}"


def _failing(limits: Rollout, after: Deployment) -> str:
    if limits.on_failure == "pause":
        return "pauses when one fails"
    return f"all go back to version {after.fallback} when one fails"


def _losses(plan: Plan, ground: Ground) -> Iterator[str]:
    changed = Counter(each.workload for each in plan.changes if each.order)
    placed = Counter(each.workload for each in plan.changes if each.node)
    for name, count in sorted(changed.items()):
        workload, limits = ground.new[name], ground.limits
        unset = ground.unset(workload)
        if unset and limits is None:  # the hub has no place for it, nor for the old one
            yield f"{name}: stops now, and starts when {few(unset)} is set"
            continue
        found = handover(workload, ground.after.rollout)
        said = f"{name}: {found.order}, because {found.why}"
        if found.order == "start-first":
            yield f"{said}: nobody loses it{_beside(_peak(ground, name))}"
            continue
        at_once = _at_once(plan, limits, count)
        if not at_once:
            yield f"{said}: it is never replaced, for max_unavailable is 0"
            continue
        serve = _serving(workload, placed[name], at_once)
        yield f"{said}: each is away for about {_away(workload)}{serve}"


def _away(workload: Workload) -> str:
    stop, start = units.span(workload.stop_after), units.span(starting(workload))
    parts = f"{stop} to stop at most, {start} to start"
    return f"{units.span(gap(workload))} (an estimate: {parts})"


def _peak(ground: Ground, name: str) -> int:
    """Return the memory that is needed beside what stays, in bytes.

    Of a blue-green rollout it is the old copy's: the new one is there to stay.
    """
    limits, new = ground.limits, ground.new[name]
    is_kept = limits is not None and strategies.of(limits.strategy).has_two_sets
    return (ground.old.get(name, new) if is_kept else new).reserved


def _beside(memory: int) -> str:
    more = f"; {units.size(memory)} more memory on its device" if memory else ""
    return f"{more} while both run" if more else ""


def _at_once(plan: Plan, limits: Rollout | None, count: int) -> int:
    """Return how many of ``count`` replicas may be away at once."""
    if limits is None:
        return count
    units_of_it = sum(bool(each.node) for each in plan.changes)
    return min(count, waves.allowed(limits.max_unavailable, units_of_it))


def _serving(workload: Workload, placed: int, at_once: int) -> str:
    if workload.every:
        what = "devices" if slot_kinds.is_bound(workload) else "sites"
        return f", {at_once} of {placed} {what} at a time"
    left = placed - at_once
    if left <= 0:
        return "; nobody else serves meanwhile"
    return f"; {left} of {placed} serve meanwhile"


def _memory_shortages(plan: Plan, ground: Ground) -> Iterator[str]:
    """Yield where two copies at once are promised more memory than there is."""
    promised: Counter[str] = Counter()
    for held in ground.others.values():
        promised[held.node] += held.workload.reserved
    for each in plan.changes:
        if each.node:
            promised[each.node] += ground.new[each.workload].reserved
    for each in plan.changes:
        node = ground.nodes.get(NodeName(each.node))
        if each.order != "start-first" or node is None or not node.memory:
            continue
        memory = _peak(ground, each.workload)
        room = node.memory - SYSTEM_RESERVE - promised[each.node]
        if memory > max(room, 0):
            yield (
                f"{each.node} has {units.about(max(room, 0))} of memory to promise, a "
                f"second {replica_of(each.slot)} needs {units.about(memory)}"
            )


def some(sentences: Iterable[str]) -> tuple[str, ...]:
    """Return the first sentences, and how many more there are, one for each device."""
    found = list(sentences)
    more = len(found) - SHORT_MAX
    return (*found[:SHORT_MAX], *([f"and {more} more devices"] if more > 0 else []))
