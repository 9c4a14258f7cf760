"""Fails a new revision if an alert rule in ``[rollout] fail_on`` fires during its bake time.

Each replica in its bake time has a `RuleWatch`, which this module feeds with containers and sensor
readings. Rules that were already firing before the update are ignored. Only their names are saved
to disk, because a restart of the daemon begins the bake time again.
"""

import math
from collections.abc import Callable, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from typing import NamedTuple

from msgspec import Struct, field
from msgspec.structs import replace

from edge.errors import StoreError
from edge.model import ReplicaStatus, conditions
from edge.names import workload_of
from edge.rollout.fail_on import watched_rules
from edge.rollout.waves import wave_of
from edge.telemetry import sources
from edge.telemetry.series import SeriesKey
from node.containers import container_spec
from node.containers.config.config_mounts import config_files_digest
from node.containers.container_spec import HostSettings
from node.containers.replica import Container, Replica
from node.desired.agent import Agent
from node.device.state_files import StateFile
from node.rollout.bake_time import HealthSample
from node.rollout.rule_watch import RuleWatch


class IgnoredRules(NamedTuple):
    """The rules that were firing before a replica's update to a revision."""

    version: int
    rules: tuple[str, ...]


IGNORED_RULES_FILE = StateFile("ignored-rules.json", dict[str, IgnoredRules], on_damage="ignore")


class AlertGate(Struct, kw_only=True):
    """Applies the ``fail_on`` alert rules to replicas in their bake time.

    All times are seconds since boot (CLOCK_BOOTTIME).
    """

    agent: Agent
    host: HostSettings
    request_replan: Callable[[], None]
    _watches: dict[str, RuleWatch] = field(default_factory=dict)
    _started: set[str] = field(default_factory=set)
    """The watched replicas whose new revision may have produced readings."""
    _ignored: dict[str, IgnoredRules] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Load the saved state, and subscribe to the device's readings."""
        self._ignored = self.agent.device.store.state.load(IGNORED_RULES_FILE) or {}
        self.agent.rollouts.on_reading = self.add_reading

    def track(
        self,
        replicas: Sequence[Replica],
        containers: Sequence[Container],
        changing: AbstractSet[str],
        now: float,
    ) -> None:
        """Start watching the ``fail_on`` rules of replicas in their bake time, and stop for others.

        Each watch is told which containers run the new revision, because only their readings count.
        ``changing`` has the IDs of the replicas on which the reconciler is running an action.
        """
        assigned = self.agent.assigned_revision
        self._ignored = {s: e for s, e in self._ignored.items() if assigned(s) == e.version}
        watches = {each.slot: self._find_watch(each, now) for each in replicas}
        self._watches = {slot: each for slot, each in watches.items() if each}
        self._started = set()
        for replica in (each for each in replicas if each.slot in self._watches):
            name = (replica.deployment, replica.workload.name)
            own = [each for each in containers if (each.deployment, each.workload) == name]
            updated = [each for each in replicas if each.version == replica.version]
            new = frozenset(e.id for e in own if any(self._runs(e, other) for other in updated))
            has_old = any(each.is_alive and each.id not in new for each in own)
            self._watches[replica.slot].observe(new, now, has_old=has_old)
            self._track_start(replica, own, now, is_changing=replica.slot in changing)
        with suppress(StoreError):  # after a restart, these rules would then fail the revision
            self.agent.device.store.state.save_if_changed(IGNORED_RULES_FILE, self._ignored)

    def add_reading(self, key: SeriesKey, value: float, at: float, container: str) -> None:
        """Check a sensor reading against the ``fail_on`` rules of its workload's replicas.

        ``container`` is the ID of the container that sent the reading, or "" if that is unknown.
        """
        baking = self.agent.rollouts.bake.state.watched
        for slot, watch in self._watches.items():
            # A container may post before the next pass has seen it.
            has_begun = slot in self._started or (slot in baking and baking[slot].has_begun)
            is_own = has_begun and sources.split_source(slot) == sources.split_source(key.source)
            if is_own and watch.accepts(container, at) and watch.add(key, value, at):
                self.request_replan()

    def judge(self, sample: HealthSample, now: float) -> HealthSample:
        """Return a replica's health sample with the result of its ``fail_on`` alert rules."""
        watch = self._watches.get(sample.slot)
        if watch is None:
            return sample
        if sample.is_paused:  # its bake time begins again
            del self._watches[sample.slot]
            self._started.discard(sample.slot)
            return sample
        failure = watch.find_failure()
        is_passing = watch.has_passed(now) or (self._is_promoted(sample.slot) and not failure)
        return replace(sample, rule_failure=failure, awaits_rules=not is_passing)

    def annotate(self, status: ReplicaStatus, now: float) -> ReplicaStatus:
        """Return a replica's status with two lists of its ``fail_on`` rules added.

        One has the rules that still need readings. The other has those that are ignored, because
        they were firing before the update.
        """
        watch = self._watches.get(status.slot)
        is_baking = status.healthy and self.agent.rollouts.bake.baking_revision(status.slot)
        is_waiting = is_baking and not self._is_promoted(status.slot)
        awaited = watch.awaited_rules(now) if watch and is_waiting else ()
        ignored = self._ignored.get(status.slot, IgnoredRules(0, ())).rules
        for code, rules in (
            (conditions.RULES_AWAITED, awaited),
            (conditions.RULES_IGNORED, ignored),
        ):
            if rules:
                names = " ".join(f"{workload_of(status.slot)}/{each}" for each in rules)
                status = conditions.add(
                    status, conditions.create(conditions.FAIL_ON, code, rules=names)
                )
        return status

    def next_evaluation_time(self, now: float) -> float:
        times = (at for each in self._watches.values() for at in each.deadlines())
        return min((at for at in times if at > now), default=math.inf)

    def _find_watch(self, replica: Replica, now: float) -> RuleWatch | None:
        """Return the `RuleWatch` for a replica in its bake time, or None if no rule applies.

        No rule applies to a revision that the replica was rolled back to, or that has already
        passed for this replica on a neighbour.
        """
        agent = self.agent
        if agent.site_decision.ownership.passed.get(replica.slot) == replica.version:
            return None
        signed = agent.revisions.get((replica.deployment, replica.version))
        criteria = agent.rollouts.bake.criteria.get(replica.slot)
        is_baking = agent.rollouts.bake.baking_revision(replica.slot) == replica.version
        if not (is_baking and signed and criteria) or replica.held_at or criteria.is_unaffected:
            return None
        newest = agent.ledger.site_revisions.get(replica.deployment, signed)
        is_update = criteria.can_roll_back or (signed.fallback and newest.version == signed.version)
        rules = watched_rules(signed.rollout, replica.workload)
        if not (is_update and rules):
            return None
        watch = self._watches.get(replica.slot)
        if watch and watch.version == replica.version:
            return watch
        return RuleWatch(
            version=replica.version,
            workload=replica.workload,
            rules=rules,
            healthy_for=criteria.healthy_for,
            since=now,
        )

    def _track_start(
        self, replica: Replica, containers: Sequence[Container], now: float, *, is_changing: bool
    ) -> None:
        """Note which ``fail_on`` rules fire before a replica's update, to ignore them later.

        The list is refreshed until the update begins, or the reconciler acts on the replica
        (``is_changing``). This also notes when the new revision has started, because readings count
        only from then.
        """
        slot = replica.slot
        watch = self._watches[slot]
        has_begun = self.agent.rollouts.bake.state.watched[slot].has_begun
        is_kept = any(e.slot == slot and e.is_alive and self._runs(e, replica) for e in containers)
        started_at = max((each.started_at for each in containers), default=0)
        is_noted = is_kept and slot in self._ignored
        if started_at and not (has_begun or is_changing or is_noted):
            source = sources.replica_source(slot, replica.workload, self.agent.device.name)
            firing = self.agent.rollouts.find_firing_rules(source, started_at)
            rules = tuple(each for each in watch.rules if each in firing)
            self._ignored[slot] = IgnoredRules(replica.version, rules)
        watch.ignored = self._ignored.setdefault(slot, IgnoredRules(replica.version, ())).rules
        if has_begun or is_kept:
            self._started.add(slot)
        else:
            watch.since = now

    def _runs(self, container: Container, replica: Replica) -> bool:
        """Return whether a container belongs to a replica's current revision.

        A container of another revision counts too if its image and settings are the same, because
        the update keeps it.
        """
        if container.slot != replica.slot or container.version == replica.version:
            return container.slot == replica.slot
        workload = replica.workload
        has_files = not workload.reload or container.files == config_files_digest(workload.files)
        spec = container_spec.spec_digest(replica, self.host)
        image = container_spec.image_id(replica, self.host.architecture)
        return has_files and (container.spec, container.image_id) == (spec, image)

    def _is_promoted(self, slot: str) -> bool:
        """Return whether an operator has promoted a replica's revision past this device's wave."""
        agent = self.agent
        place = agent.assigned.get(slot)
        signed = agent.revisions.get((place.deployment, place.version)) if place else None
        control = agent.ledger.controls.get(signed.name) if signed else None
        if not (signed and signed.rollout and control and control.target == signed.version):
            return False
        site = agent.device_status().site
        return control.wave > wave_of(signed.name, signed.rollout, agent.device.name, site)
