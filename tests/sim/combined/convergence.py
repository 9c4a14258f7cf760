"""Compares the containers with what the operator asked for, and finds out what is infeasible."""

from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace
from enum import StrEnum
from itertools import pairwise, product

from edge.documents import Deployment
from edge.model import Workload
from edge.names import deployment_of, site_and_number, workload_of
from edge.tools.sim.device.runtime import ContainerRun
from edge.tools.sim.results import invariants
from tests.sim.combined import affected_sites, default_rollout, switches
from tests.sim.combined.facts import PLACEHOLDER, Facts, is_bad, is_within_hours, signed_at
from tests.sim.combined.failures import Allowance
from tests.sim.combined.succession import is_same_replica

ROLLBACK_SECONDS = 15.0
"""Time from the start of a faulty container until the hub knows of its failure."""


class Cause(StrEnum):
    """Why a request cannot be met without the operator."""

    BAD_REVISION = "the program fails (guides/rollouts.md#failures-and-automatic-rollback)"
    NO_DEVICE = "no device qualifies (guides/placement.md)"
    NO_SECRET = "the secret's value is not sealed for a suitable device (guides/secrets.md)"
    NO_VALUE = "no suitable device has a value (reference/manifest.md#per-device-values)"
    NO_QUORUM = "half of the voters are lost (concepts/failover.md#voters-and-quorum)"
    DATA_ELSEWHERE = "the data cannot reach a suitable device (guides/volumes.md#placement)"
    NO_DATA = "the data needs a promotion (guides/recovery.md#a-workload-waits-for-its-data)"
    JOB_INTERRUPTED = "the job's attempts were interrupted (guides/jobs.md#device-failure)"
    MOVE_INTERRUPTED = "a move failed (guides/replication.md#move-a-workload-with-its-data)"
    ROLLOUT_HALTED = "the rollout has halted (guides/rollouts.md#effect-on-other-devices)"
    NO_CANARY = (
        "the first site cannot test a workload (guides/rollout-strategies.md#waves-of-sites)"
    )
    OUTSIDE_HOURS = "a workload is outside its hours (guides/deploy.md#operating-hours)"
    UNKNOWN_TAKEOVER = "a move to another site left a duplicate (concepts/failover.md#limitations)"
    NEED_STOPPED = "a dependency is stopped at a site (guides/hold-and-stop.md#stop-a-site)"


PLACEMENT_CAUSES = {Cause.NO_DEVICE, Cause.NO_SECRET, Cause.NO_VALUE, Cause.DATA_ELSEWHERE}


@dataclass(frozen=True)
class Gap:
    """A difference between the request and the containers. Without causes, it is feasible."""

    subject: str
    """A replica or a deployment."""
    text: str
    causes: frozenset[Cause] = frozenset()
    related: frozenset[str] = frozenset()
    """The workloads whose problems can explain a replica's gap."""
    is_outage: bool = False
    allowances: frozenset[Allowance] = frozenset()
    """What a halted rollout may leave behind without a further gap."""

    def without_causes(self) -> Gap:
        return replace(self, causes=frozenset())

    def with_causes_of(self, other: Gap) -> Gap:
        related = self.related | other.related
        return replace(self, causes=self.causes | other.causes, related=related)

    def with_halt(self) -> Gap:
        return replace(self, causes=self.causes | {Cause.ROLLOUT_HALTED}) if self.causes else self

    def __str__(self) -> str:
        return f"{self.subject} {self.text}"


def find_gaps(facts: Facts) -> list[Gap]:
    deleted = (each for each in facts.running() if deployment_of(each.slot) not in facts.newest)
    gaps = [Gap(each.slot, f"was deleted, but runs on {each.node}") for each in deleted]
    for revision in facts.newest.values():
        gaps += _deployment_gaps(facts, revision)
    return gaps


def _deployment_gaps(facts: Facts, newest: Deployment) -> list[Gap]:
    fallback = facts.fallback(newest)
    if fallback and "abort" in facts.controls[newest.name, newest.version]:
        return list(_revision_gaps(facts, fallback))
    gaps = list(_revision_gaps(facts, newest))
    if fallback is None and gaps and facts.has_failed(newest):
        # A device that missed a revision rolls back to its own, which reports a failed rollout.
        older = {each.slot for each in facts.running() if each.version < newest.version}
        gaps = [each.with_halt() if each.subject in older else each for each in gaps]
    if fallback is None:
        return _with_causes_of_gate(facts, newest, gaps)
    if all(map(_is_spare, gaps)):
        return gaps
    causes = frozenset[Cause]().union(*(e.causes for e in gaps if not _is_spare(e)))
    causes |= set(_rollout_causes(facts, newest))
    has_finished = (newest.name, newest.version) in facts.converged
    if not causes and (has_finished or not _was_rollout_interrupted(facts, newest)):
        return gaps
    halted = Gap(newest.name, f"is not rolled out: {gaps[0]}", causes | {Cause.ROLLOUT_HALTED})
    if _must_roll_back(facts, newest, fallback):
        return [halted, *_revision_gaps(facts, fallback)]
    # Wherever a rollout halts, the replicas of both revisions must run one of them.
    old = {each.subject: each for each in _revision_gaps(facts, fallback)}
    common = dict(facts.slots(newest)).keys() & dict(facts.slots(fallback)).keys()
    wrong = common & old.keys() & {each.subject for each in gaps}
    is_stalled = bool(causes) or _is_paused(facts, newest)
    excuses = dict(_halt_excuses(facts, newest, fallback, is_stalled=is_stalled))
    allowances = {excuses[each] for each in wrong & excuses.keys()}
    edited = {facts.site_of_slot(each) for each in old.keys() - common - {newest.name}}
    switched = {each for each in edited if _must_switch(facts, fallback, newest, each)}
    if edited - switched:
        allowances.add(Allowance.HALF_EDITED)
    halted = replace(halted, allowances=frozenset(allowances))
    wrong -= excuses.keys()
    wrong -= _still_at_held_revision(facts, newest.name)
    down = (each.with_causes_of(old[each.subject]) for each in gaps if each.subject in wrong)
    # The halt itself explains an infeasible replica that has never started.
    started = {each.slot for each in facts.runs(newest.name)}
    down = (each if each.subject in started else each.with_halt() for each in down)
    mixed = (gap for site in sorted(switched) for gap in _mixed_layout_gaps(facts, newest, site))
    return [halted, *down, *mixed]


def _still_at_held_revision(facts: Facts, name: str) -> set[str]:
    """Return the replicas that run the revision of a former hold, until a rollout reaches them."""
    holds = {(each.site, each.revision) for each in facts.holds.since(name, 0.0)}
    running = (each for each in facts.runs(name) if each.is_running)
    return {e.slot for e in running if (facts.devices[e.node].site, e.version) in holds}


def _with_causes_of_gate(facts: Facts, newest: Deployment, gaps: list[Gap]) -> list[Gap]:
    """A site keeps its whole layout while one of its new replicas cannot be placed."""
    running = (each for each in facts.runs(newest.name) if each.is_running)
    waiting = {
        facts.devices[e.node].site for e in running if switches.is_outdated(facts, e, newest)
    }
    if not waiting:
        return gaps
    waiting.add("")
    own = [e for e in gaps if e.subject == newest.name or facts.site_of_slot(e.subject) in waiting]
    blocker = next((each for each in own if each.causes & PLACEMENT_CAUSES), None)
    return [each.with_causes_of(blocker) if blocker and each in own else each for each in gaps]


def _must_switch(facts: Facts, before: Deployment, after: Deployment, site: str) -> bool:
    """Return whether an edit is a switch at a site. Numbered replicas have the site ""."""
    devices = (name for name, each in facts.devices.items() if site in {"", each.site})
    return all(switches.is_switch(facts, before, after, each) for each in devices)


def _mixed_layout_gaps(facts: Facts, newest: Deployment, site: str) -> list[Gap]:
    """Return nothing if a site has the replicas of one revision that a halt may leave it at."""
    revisions = [each for each in facts.history(newest.name) if each.version >= newest.fallback]
    slots = [dict(facts.slots(each)).keys() for each in revisions]
    common = set(slots[0]).intersection(*slots)
    gaps: list[Gap] = []
    for revision, wanted in zip(revisions, slots, strict=True):
        gaps = [
            each
            for each in _revision_gaps(facts, revision)
            if each.subject not in {newest.name, *common} and not each.causes
            if each.is_outage or each.subject not in wanted
            if facts.site_of_slot(each.subject) == site
        ]
        if not gaps:
            break
    return gaps


def _halt_excuses(
    facts: Facts, newest: Deployment, fallback: Deployment, *, is_stalled: bool
) -> Iterator[tuple[str, Allowance]]:
    """Yield the replicas that need not run exactly one of a halted rollout's two revisions."""
    earlier = list(_left_at_earlier_revision(facts, newest, fallback, is_stalled=is_stalled))
    if is_stalled:
        earlier += _renamed_by_earlier_revision(facts, newest, fallback)
    for slot in earlier:
        yield slot, Allowance.EARLIER_REVISION
    for slot in _blue_green_pairs(facts, newest, fallback):
        yield slot, Allowance.BLUE_GREEN_PAIR


def _rollout_causes(facts: Facts, revision: Deployment) -> Iterator[Cause]:
    """Yield what holds up a rollout, although no replica's gap may show it."""
    if not all(is_within_hours(each, facts.now) for each in revision.workloads):
        yield Cause.OUTSIDE_HOURS  # its bake time has yet to begin
    yield from _repeated_job_causes(facts, revision)
    if _update_awaits_stopped_need(facts, revision):
        yield Cause.NEED_STOPPED
    if _lacks_canary(facts, revision):
        yield Cause.NO_CANARY
    if not facts.schedulable_devices():
        yield Cause.NO_DEVICE  # a per-device workload then has no replica with a gap


def _repeated_job_causes(facts: Facts, revision: Deployment) -> Iterator[Cause]:
    """Yield why a needed job has no device. It runs for each revision, even if it is unchanged."""
    needed = {name for each in revision.workloads for name in (*each.needs, *each.site_needs)}
    started = {e.slot for e in facts.runs(revision.name) if e.started_in == revision.version}
    for slot, job in facts.slots(revision):
        if job.run and not job.run.at and job.name in needed and slot not in started:
            yield from _placement_causes(facts, revision, slot, job)


def _update_awaits_stopped_need(facts: Facts, revision: Deployment) -> bool:
    """Return whether a replica keeps its old revision, although its container may be unchanged."""
    workloads = dict(facts.slots(revision))
    for run in facts.running():
        if run.slot in workloads and run.version < revision.version:
            site = facts.devices[run.node].site
            needed = (f"{revision.name}/{each}~{site}" for each in workloads[run.slot].site_needs)
            if any(facts.stops.was_stopped(each, site, facts.now) for each in needed):
                return True
    return False


def _is_paused(facts: Facts, revision: Deployment) -> bool:
    """Return whether the last event of a rollout is a pause, after which it must be resumed."""
    subject = f"{revision.name} revision {revision.version}"
    texts = (e.text for e in reversed(facts.simulation.trace.lines) if e.kind == "rollout")
    last = next((each for each in texts if each.startswith(subject)), "")
    return last.startswith(f"{subject} is paused")


def _lacks_canary(facts: Facts, revision: Deployment) -> bool:
    """Return whether the first sites have only unschedulable devices for a per-device workload."""
    if revision.rollout is None:
        return False  # the hub picks any online device
    sites = revision.rollout.waves[0].sites
    first = {name for name, each in facts.devices.items() if each.site in sites} - facts.revoked
    usable = facts.schedulable_devices()
    running = {each.slot for each in facts.running()}
    for workload in (each for each in revision.workloads if each.every not in {"", "site"}):
        slots = {name: f"{revision.name}/{workload.name}@{name}" for name in first}
        matching = {name for name, slot in slots.items() if facts.allowed_devices(slot, workload)}
        if matching and not any(name in usable or slots[name] in running for name in matching):
            return True
    return False


def _is_spare(gap: Gap) -> bool:
    """Return whether a site only lacks room for a further replica, which must hold up nothing."""
    return "." in gap.subject.partition("~")[2] and gap.causes == {Cause.NO_DEVICE}


def _blue_green_pairs(facts: Facts, newest: Deployment, fallback: Deployment) -> Iterator[str]:
    """Yield the replicas whose old revision serves beside the new one until the promotion."""
    is_promoted = "promote" in facts.controls[newest.name, newest.version]
    if newest.rollout is None or newest.rollout.strategy != "blue-green" or is_promoted:
        return
    for slot, workload in facts.slots(fallback):
        runs = [each for each in facts.running() if each.slot == slot]
        blue = sorted(runs, key=lambda each: each.version)[:1]  # green may keep its container
        is_pair = len(runs) == 2 and runs[0].node == runs[1].node
        if is_pair and not _service_gap(facts, workload, blue):
            yield slot


def _left_at_earlier_revision(
    facts: Facts, newest: Deployment, fallback: Deployment, *, is_stalled: bool
) -> Iterator[str]:
    """Yield the replicas that a pause leaves at a revision between the newest and its fallback.

    That revision moved them to their device, or served throughout a failed start-first update.
    A rollout that ``is_stalled`` by a fault or an infeasible replica has not reached the others.
    """
    is_pause = newest.rollout is not None and newest.rollout.on_failure == "pause"
    reached = {each.slot for each in facts.runs(newest.name) if each.version == newest.version}
    allowed = {slot: facts.allowed_devices(slot, each) for slot, each in facts.slots(fallback)}
    for run in (each for each in facts.runs(newest.name) if each.is_running):
        is_moved = run.slot in allowed and run.node not in allowed[run.slot]
        may_stay = is_pause and (is_moved or _is_only_working_revision(facts, run, newest))
        may_stay |= is_stalled and run.slot not in reached
        if may_stay and fallback.version < run.version < newest.version:
            revision = facts.revisions[newest.name, run.version]
            gaps = {each.subject for each in _revision_gaps(facts, revision)}
            if run.slot not in gaps - set(_blue_green_pairs(facts, newest, revision)):
                yield run.slot


def _renamed_by_earlier_revision(
    facts: Facts, newest: Deployment, fallback: Deployment
) -> Iterator[str]:
    """Yield the replicas that run under the name which a superseded revision gave them."""
    old = dict(facts.slots(fallback))
    for run in (each for each in facts.runs(newest.name) if each.is_running):
        if fallback.version < run.version < newest.version and run.slot not in old:
            kept = dict(facts.slots(facts.revisions[newest.name, run.version]))
            removed = (slot for slot in old if slot not in kept)
            yield from (slot for slot in removed if is_same_replica(facts, run, slot, old[slot]))


def _is_only_working_revision(facts: Facts, run: ContainerRun, newest: Deployment) -> bool:
    """Return whether a revision outlived a faulty update whose rollback target is faulty too."""
    own = [each for each in facts.runs(newest.name) if each.slot == run.slot]
    began_at = min(each.began_at for each in own if each.version == run.version)
    bad = [each for each in own if is_bad(facts.workload(each))]
    has_outlived = any(e.version == newest.version and e.began_at > began_at for e in bad)
    return has_outlived and any(each.version == newest.fallback for each in bad)


def _was_rollout_interrupted(facts: Facts, revision: Deployment) -> bool:
    if revision.rollout is None:
        # Only a container that fails to start (guides/rollouts.md#failures-and-automatic-rollback)
        # lets a fault halt a default rollout for good.
        return any("no space left" in each.text for each in facts.failures(revision))
    sites = affected_sites.rollout_sites(facts, revision)
    return affected_sites.was_interrupted(facts, revision.name, sites, signed_at(revision))


def _must_roll_back(facts: Facts, newest: Deployment, fallback: Deployment) -> bool:
    """Return whether a rollout has broken a working service, on a device without a fault."""
    since = signed_at(newest)
    if newest.rollout and newest.rollout.on_failure != "rollback":
        return False
    runs = [each for each in facts.runs(newest.name) if each.attempt is None]
    broken = {
        each.slot
        for each in runs
        if each.version == newest.version and is_bad(facts.workload(each))
        if each.node not in facts.disturbed_between(since, each.began_at + ROLLBACK_SECONDS)
        if not any(since < at < each.began_at + ROLLBACK_SECONDS for at in facts.changed_at)
    }
    working = {e.slot for e in runs if e.ready_at + 5 < since < (e.ended_at or facts.now)}
    if not broken & working or any(map(is_bad, fallback.workloads)):
        return False
    is_paused = any(default_rollout.keeps_program(facts, newest, workload_of(e)) for e in broken)
    return not facts.is_excused({Allowance.STARTED_ON_DATA: is_paused})


def _revision_gaps(facts: Facts, revision: Deployment) -> Iterator[Gap]:
    slots = dict(facts.slots(revision))
    runs = facts.runs(revision.name)
    for run in runs:
        if run.is_running and run.slot not in slots:
            yield Gap(run.slot, f"is not in revision {revision.version}, but runs on {run.node}")
    for slot, workload in slots.items():
        own = [each for each in runs if each.slot == slot]
        if _is_kept_off_device(facts, slot):
            continue
        check = _job_gap if workload.run else _service_gap
        if text := check(facts, workload, own):
            causes = frozenset(find_causes(facts, revision, slot, workload))
            if _has_left_takeover_behind(facts, own):
                causes |= {Cause.UNKNOWN_TAKEOVER}
            local = facts.revision_at_site(revision, slot)
            needed = with_dependencies(local, workload)
            related = frozenset(e.name for each in needed for e in placement_group(local, each))
            is_outage = not workload.run and not any(e.is_running for e in own)
            yield Gap(slot, f"of revision {revision.version} {text}", causes, related, is_outage)
    grouped = [each for each in runs if facts.revision_at_site(revision, each.slot).together]
    for text in invariants.find_colocation_violations(grouped, [revision.name]):
        yield Gap(revision.name, text)


def find_allowances(facts: Facts, gaps: list[Gap]) -> Iterator[Allowance]:
    """Yield the allowances without which `find_gaps` would have found more than these gaps."""
    for gap in gaps:
        yield from gap.allowances
    slots = (slot for revision in facts.newest.values() for slot, _ in facts.slots(revision))
    if any(_is_kept_off_device(facts, each) for each in slots):
        yield Allowance.CORDONED


def _is_kept_off_device(facts: Facts, slot: str) -> bool:
    """Return whether a per-device replica does not run, and its device gets no new replicas."""
    is_cordoned = "@" in slot and slot.partition("@")[2] not in facts.schedulable_devices()
    return is_cordoned and all(each.slot != slot for each in facts.running())


def _has_left_takeover_behind(facts: Facts, runs: list[ContainerRun]) -> bool:
    """Return whether a replica was evicted from a site whose takeover the hub could not know.

    A later revision must remove the duplicate.
    """
    running = {each.node: each for each in runs if each.is_running}
    sites = {facts.devices[each].site for each in running}
    if not len(running) == len(sites) == 2 or any(e.is_strict for e in running.values()):
        return False
    slot = runs[0].slot
    takeovers = (e for e in facts.simulation.trace.lines if (e.kind, e.slot) == ("takeover", slot))
    return any(
        all(taken.node in facts.disturbed_between(each, each) for each in (taken.at, evicted_at))
        for taken, (device, evicted_at) in product(takeovers, facts.evictions)
        if taken.node in running and device in facts.site_of(taken.node) - {taken.node}
        if evicted_at > signed_at(facts.newest[deployment_of(slot)])
    )


def _service_gap(facts: Facts, workload: Workload, runs: list[ContainerRun]) -> str:
    running = [each for each in runs if each.is_running]
    if not is_within_hours(workload, facts.now):
        return f"runs outside its hours on {running[0].node}" if running else ""
    if len(running) != 1:
        return f"runs on {', '.join(each.node for each in running) or 'no device'}"
    (run,) = running
    checks = {
        f"has revision {run.version}": facts.has_content(run, workload),
        "is not healthy": facts.was_ready(run),
        "has an old secret": facts.has_current_secrets(run),
        "breaks its constraints": run.node in facts.allowed_devices(run.slot, workload),
        "was not drained": facts.devices[run.node].scheduling != "drained",
    }
    return next((f"{text} on {run.node}" for text, is_met in checks.items() if not is_met), "")


def _job_gap(facts: Facts, workload: Workload, runs: list[ContainerRun]) -> str:
    is_done = any(each.exit_code == 0 and facts.has_content(each, workload) for each in runs)
    return "" if is_done else "has not succeeded"


def find_causes(
    facts: Facts, revision: Deployment, slot: str, workload: Workload
) -> Iterator[Cause]:
    if workload.name in (held := facts.revision_at_site(revision, slot)).workloads_by_name:
        revision = held
    for needed in with_dependencies(revision, workload):
        if is_bad(needed):
            yield Cause.BAD_REVISION
        elif _has_no_attempts_left(facts, revision, needed):
            yield Cause.JOB_INTERRUPTED
        elif needed is not workload and not is_within_hours(needed, facts.now):
            yield Cause.OUTSIDE_HOURS
        for name in needed.site_needs:
            yield from _site_need_causes(
                facts, revision, name, facts.allowed_devices(slot, workload)
            )
    yield from _placement_causes(facts, revision, slot, workload)


def _site_need_causes(
    facts: Facts, revision: Deployment, name: str, devices: set[str]
) -> Iterator[Cause]:
    """Yield why a dependency cannot run at these devices' sites. Any other wait is a deadlock."""
    needed = revision.workloads_by_name[name]
    check = _job_gap if needed.run else _service_gap
    for site in {facts.devices[each].site for each in devices}:
        first = f"{revision.name}/{name}~{site}"
        if facts.stops.was_stopped(first, site, facts.now):
            yield Cause.NEED_STOPPED
        slots = [slot for slot, _ in facts.slots(revision) if slot.partition(".")[0] == first]
        runs = facts.runs(revision.name)
        if all(check(facts, needed, [e for e in runs if e.slot == slot]) for slot in slots):
            for slot in slots:
                yield from _placement_causes(facts, revision, slot, needed)


def _needs_voters(facts: Facts, revision: Deployment, workload: Workload) -> bool:
    """Return whether a workload is ``strict``, or can still be rolled back to that mode."""
    target = facts.revisions.get((revision.name, revision.fallback))
    is_unfinished = target is not None and not facts.is_rolled_out(revision)
    old = target.workloads_by_name.get(workload.name) if is_unfinished else None
    return "strict" in {workload.failover, old and old.failover}


def _placement_causes(
    facts: Facts, revision: Deployment, slot: str, workload: Workload
) -> Iterator[Cause]:
    group = placement_group(revision, workload)
    allowed = set.intersection(*(facts.allowed_devices(slot, each) for each in group))
    candidates = allowed & facts.schedulable_devices()
    if any(each.ports for each in group):
        candidates -= _devices_with_busy_port(facts, revision, slot)
        candidates -= _devices_reserved_by_stop(facts, slot, candidates)
        others = (each for newest in facts.newest.values() for each in newest.workloads)
        if any(each.ports and not is_within_hours(each, facts.now) for each in others):
            yield Cause.NO_DEVICE  # a paused replica keeps its port, and no container shows where
        elif len(candidates) <= _count_waiting_port_users(facts, revision, slot, candidates):
            yield Cause.NO_DEVICE
    if not candidates:
        yield Cause.NO_DEVICE
    short_sites = (site for site in map(facts.site_of, facts.lost) if len(site) <= 2)
    if _needs_voters(facts, revision, workload) and any(site & allowed for site in short_sites):
        yield Cause.NO_QUORUM
    pairs = product(candidates, group)
    unset = {name for name, each in pairs if PLACEHOLDER in facts.environment(each, name).values()}
    candidates -= unset
    if unset and not candidates:
        yield Cause.NO_VALUE
    if any(each.secrets for each in group):
        lacking, outdated = _devices_without_secrets(facts, revision, group)
        candidates -= lacking
        hosts = {e.node for e in facts.runs(revision.name) if e.is_running and revision.together}
        is_outdated = any(e.slot == slot and e.node in outdated for e in facts.running())
        if not candidates or is_outdated or (hosts and hosts <= lacking):
            yield Cause.NO_SECRET
    yield from _volume_causes(facts, revision, slot, allowed, candidates)


def _volume_causes(
    facts: Facts, revision: Deployment, slot: str, allowed: set[str], candidates: set[str]
) -> Iterator[Cause]:
    workload = revision.workloads_by_name[workload_of(slot)]
    group = placement_group(revision, workload)
    holders = set[str]().union(*(facts.data_holders(revision.name, each) for each in group))
    if "~" in slot and all("~" in e.slot for e in facts.runs(revision.name) if e.volumes):
        site = slot.partition("~")[2].partition(".")[0]
        holders = {each for each in holders if facts.devices[each].site == site}
    if not holders and any(each.replicate for each in group):
        # The volumes may not exist yet, as outside their workload's hours.
        holders = {each.node for each in facts.running() if each.slot == slot}
    has_moved = any(each.term > 1 for each in facts.runs(revision.name))
    lacks_data = not holders and any(each.replicate for each in group)
    if lacks_data and (
        has_moved
        or _has_lost_original(facts, revision, workload, allowed)
        or _was_displaced_before_start(facts, slot, allowed)
    ):
        yield Cause.NO_DATA
    if not holders and facts.lost and _has_unusable_copy(facts, revision, workload):
        yield Cause.NO_DATA
    if not any(each.replicate for each in group) and _has_outdated_original(facts, slot, holders):
        yield Cause.NO_DATA
    for holder in holders:
        if holder not in candidates:
            yield from _data_causes(facts, revision, workload, holder, candidates)


def _has_unusable_copy(facts: Facts, revision: Deployment, workload: Workload) -> bool:
    """Return whether a copy cannot take over by itself (known-issues.md#replicated-data).

    It is from before `replicate` was removed. A drained device's copy has missed the move, too.
    """
    if workload.failover == "none":
        return has_copy(facts, revision)
    is_replicated = any(each.replicate for each in placement_group(revision, workload))
    drained = facts.move_asked_at.keys() & facts.devices.keys()
    return bool(drained) and not is_replicated and has_copy(facts, revision, devices=drained)


def _has_outdated_original(facts: Facts, slot: str, holders: set[str]) -> bool:
    """Return whether a replica's device is off, and a former primary has kept its older data."""
    runs = [each for each in facts.runs(deployment_of(slot)) if each.slot == slot]
    if not runs or facts.simulation.nodes[runs[-1].node].is_on:
        return False
    former = (each for each in runs if each.node in holders and each.node != runs[-1].node)
    return any(facts.workload(each).replicate for each in former)


def suitable_devices(facts: Facts, revision: Deployment, slot: str) -> set[str]:
    """Return the devices that could take a replica over, if they had its data."""
    group = placement_group(revision, revision.workloads_by_name[workload_of(slot)])
    devices = facts.schedulable_devices()
    for each in group:
        devices &= facts.allowed_devices(slot, each)
        devices = {e for e in devices if PLACEHOLDER not in facts.environment(each, e).values()}
        if each.ports:
            devices -= _devices_with_busy_port(facts, revision, slot)
    lacking, _ = _devices_without_secrets(facts, revision, group)
    return devices - lacking


def _has_lost_original(
    facts: Facts, revision: Deployment, workload: Workload, allowed: set[str]
) -> bool:
    """Return whether a lost device may have had data that no copy replaces by itself."""
    names = {volume.source for volume in workload.volumes}
    is_copied = has_copy(facts, revision, names, allowed)
    return bool(facts.lost) and (workload.failover == "none" or not is_copied)


def has_copy(
    facts: Facts, revision: Deployment, volumes: Collection[str] = (), devices: Collection[str] = ()
) -> bool:
    """Return whether a deployment has a copy; if given, of these volumes and on these devices."""
    disks = (facts.simulation.nodes[name].storage for name in devices or facts.devices)
    copies = (each for disk in disks for each in disk.copies.values())
    matching = (each.snapshot for each in copies if not volumes or each.files.keys() & volumes)
    return any(each and each.unit.deployment == revision.name for each in matching)


def _was_displaced_before_start(facts: Facts, slot: str, allowed: set[str]) -> bool:
    """Return whether a takeover or an edit has moved a replica, which no container may show."""
    if any((each.kind, each.slot) == ("takeover", slot) for each in facts.simulation.trace.lines):
        return True
    name = deployment_of(slot)
    revisions = (each for each in facts.revisions.values() if each.name == name)
    workloads = (dict(facts.slots(each)).get(slot) for each in revisions)
    history = [facts.allowed_devices(slot, each) for each in workloads if each]
    is_narrowed = any(old - new for old, new in pairwise([*history, allowed]))
    return is_narrowed and all(each.slot != slot for each in facts.runs(name))


def _devices_without_secrets(
    facts: Facts, revision: Deployment, group: list[Workload]
) -> tuple[set[str], set[str]]:
    """Return the devices that lack a secret of these workloads, and those with an old value."""
    lacking = set()
    outdated = set()
    for device, workload in product(facts.devices, group):
        for name in facts.secret_names(revision.name, workload, device):
            copies = facts.secrets[name]
            if device not in copies:
                lacking.add(device)
            elif copies[device].version < copies[""].version:
                outdated.add(device)
    return lacking, outdated


def _data_causes(
    facts: Facts, revision: Deployment, workload: Workload, holder: str, candidates: set[str]
) -> Iterator[Cause]:
    """Yield why a replica cannot leave the device that has its data. Only a drain moves data."""
    device = facts.devices[holder]
    group = placement_group(revision, workload)
    if device.scheduling != "drained":
        if any(each.replicate or each.failover == "none" for each in group):
            yield Cause.DATA_ELSEWHERE
        return
    names = {volume.source for each in group for volume in each.volumes}
    users = {e.node for e in facts.runs(revision.name) if e.is_running and e.volumes & names}
    drained_at = signed_at(device)
    is_interrupted = affected_sites.was_interrupted(facts, revision.name, {device.site}, drained_at)
    if not any(facts.devices[each].site == device.site for each in candidates - users):
        yield Cause.DATA_ELSEWHERE
    elif is_interrupted or signed_at(revision) > drained_at:
        yield Cause.MOVE_INTERRUPTED


def with_dependencies(revision: Deployment, workload: Workload) -> Iterator[Workload]:
    yield workload
    for each in revision.workloads:
        if each.name in {*workload.needs, *workload.site_needs}:
            yield from with_dependencies(revision, each)


def _has_no_attempts_left(facts: Facts, revision: Deployment, job: Workload) -> bool:
    """Return whether a fault or a command may have used up a run-once job's attempts."""
    if job.run is None or job.run.at:
        return False
    runs = [each for each in facts.runs(revision.name) if facts.has_content(each, job)]
    failed = [each for each in runs if not each.is_running and each.exit_code != 0]
    # An attempt counts before its container starts, so a fault can take one that never ran.
    unseen = 1 if facts.disturbed_since(signed_at(revision)) else 0
    return len(failed) + unseen > job.run.retries


def placement_group(revision: Deployment, workload: Workload) -> list[Workload]:
    """Return the workloads that decide where one of them can run."""
    if revision.together:
        return list(revision.workloads)
    sharing = (each for each in revision.workloads if set(each.volumes) & set(workload.volumes))
    return [workload, *sharing]


def _count_waiting_port_users(
    facts: Facts, revision: Deployment, slot: str, devices: set[str]
) -> int:
    """Count the dependants that may have reserved a replica's port, and wait for it."""
    started = {each.slot for each in facts.runs(revision.name)}
    return sum(
        any(each.name == workload_of(slot) for each in with_dependencies(revision, workload))
        for name, workload in facts.slots(revision)
        if workload.ports and workload.site_needs and name not in started
        if devices & facts.allowed_devices(name, workload) and workload.name != workload_of(slot)
    )


def _devices_reserved_by_stop(facts: Facts, slot: str, free: set[str]) -> set[str]:
    """Return the free devices of each site whose stopped replicas can have the port on them all.

    "Its host ports stay reserved" (guides/hold-and-stop.md#stop-a-site), and no container shows
    where a replica is that has never started.
    """
    started = {each.slot for each in facts.simulation.container_runs}
    stopped = Counter(
        site
        for newest in facts.newest.values()
        for name, workload in facts.signed_slots(newest)
        if workload.ports and name != slot and name not in started
        if (site := site_and_number(name)[0]) and facts.stops.was_stopped(name, site, facts.now)
    )
    return {e for e in free if stopped[facts.devices[e].site] >= len(free & facts.site_of(e))}


def _devices_with_busy_port(facts: Facts, revision: Deployment, slot: str) -> set[str]:
    """Return the devices on which another replica has the port.

    It may be between two runs, or be a per-device replica that cannot start before this one.
    """
    wanted = {
        name
        for newest in facts.newest.values()
        for each in (newest, facts.fallback(newest) or newest)
        for name, workload in facts.signed_slots(each)  # a stopped replica keeps its place
        if workload.ports and name != slot and not (revision.together and each is revision)
    }
    last_runs = {each.slot: each for each in facts.simulation.container_runs}
    last_runs |= {each.slot: each for each in facts.running()}
    reserved = {
        name.partition("@")[2]
        for name, workload in facts.slots(revision)
        if name in wanted and "@" in name
        if any(each.name == workload_of(slot) for each in with_dependencies(revision, workload))
    }
    takeovers = {e.slot: e for e in facts.simulation.trace.lines if e.kind == "takeover"}
    for name in wanted & last_runs.keys():
        run = last_runs[name]
        taken = takeovers.get(name)
        is_moved = taken and run.exit_code == 0 and run.attempt and taken.at > run.began_at
        reserved.add(taken.node if is_moved else run.node)  # a finished job starts no container
    return reserved
