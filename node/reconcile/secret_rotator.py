"""Connects secret rotation (`node.rollout.secret_rotation`) to the reconciler and the disk.

If its state cannot be saved or is lost, replicas get the newest values after a daemon restart.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial

from msgspec import Struct, field

from edge.errors import StoreError
from edge.model import ReplicaStatus
from edge.restarts import secret_rotation as rules
from node.containers import container_spec
from node.containers.container_spec import HostSettings
from node.containers.replica import Container, Replica
from node.desired import desired_replicas, leader_updates, restart_requests
from node.desired.agent import Agent
from node.desired.restart_requests import PROBE_HOLD, RestartRequest
from node.desired.stages.update_holds import PERMIT_HOLD
from node.device import pinned_secrets
from node.device.state_files import StateFile
from node.device.store import MAX_STATE_FILE_BYTES
from node.reconcile.health import ProbeState
from node.reconcile.planner import PlannerInput, ReconcilePlan
from node.rollout.secret_rotation import RotationSample, SecretPin, SecretRotation, SecretVersions
from node.rollout.update_permits import SAME_REVISION

STATE_FILE = StateFile(
    "secret-pins.json", dict[str, SecretPin], on_damage="ignore", max_bytes=MAX_STATE_FILE_BYTES
)
Replicas = tuple[Replica, ...]


class SecretRotator(Struct, kw_only=True):
    """Gives each service replica the secret versions that it should use now."""

    agent: Agent
    host: HostSettings
    rotation: SecretRotation = field(default_factory=SecretRotation)
    _saved: dict[str, SecretPin] = field(default_factory=dict)
    _announced: dict[str, SecretPin] = field(default_factory=dict)

    def load(self) -> None:
        """Restore the state from disk."""
        self._saved = self.agent.device.store.state.load(STATE_FILE) or {}
        self.rotation.pins = dict(self._saved)
        self._announced = dict(self._saved)

    def pin_secrets(
        self,
        blues: Replicas,
        replicas: Replicas,
        containers: Sequence[Container],
        digests: Mapping[str, str],
    ) -> tuple[Replicas, Replicas]:
        """Return the blue and the other replicas, each with the secret versions to use.

        A blue replica follows its green one, because the two may share a container.
        """
        services = {e.slot: e for e in replicas if _rotates(e)}
        others = {each.slot for each in replicas} - services.keys()
        self.rotation.keep_only(self.agent.assigned.keys() - others)
        stored = self._newest_versions() if services else {}
        newest = [self._with_versions(each, stored) for each in services.values()]
        self._request_restarts(newest)
        self._protect_copies(newest)
        if not services:
            return blues, replicas
        for replica in newest:
            if _versions(replica):
                self._select_versions(replica, containers, digests)

        def pinned(replica: Replica) -> Replica:
            pin = self.rotation.pins.get(replica.slot)
            return self._with_versions(replica, stored | pin.in_use) if pin else replica

        return tuple(map(pinned, blues)), tuple(map(pinned, replicas))

    def advance(
        self,
        replicas: Iterable[Replica],
        observed: PlannerInput,
        plan: ReconcilePlan,
        probes: Mapping[str, ProbeState],
        now: float,
    ) -> bool:
        """Advance the rotations after a plan and save them; return whether anything changed."""
        agent = self.agent
        statuses = {each.slot: each for each in plan.statuses}
        services = (each for each in replicas if not each.workload.run)
        if self.rotation.pins:
            samples = [
                _sample(e, self._as_evidence(statuses[e.slot]), observed, plan, probes)
                for e in services
            ]
            newest = self._newest_versions()
            self.rotation.advance(samples, agent.ledger.site_revisions, newest, now)
        if self.rotation.pins == self._announced:
            with suppress(StoreError):  # already reported
                self._save()
            return False
        self._emit_events()
        try:
            self._save()
        except StoreError as error:
            agent.emit_event("failed", "store", str(error))
        return True

    def annotate(self, statuses: Iterable[ReplicaStatus]) -> tuple[ReplicaStatus, ...]:
        """Return the statuses with each replica's rotation state in its reason."""
        newest = self._newest_versions()
        return tuple(self.rotation.annotate(each, newest) for each in statuses)

    def _newest_versions(self) -> dict[str, int | str]:
        values = self.agent.device_status().site_values
        texts = {rules.value_name(key): text for key, text in values.items()}
        return {**self.agent.device.secret_versions(), **texts}

    def _with_versions(self, replica: Replica, available: SecretVersions) -> Replica:
        """Return a replica with these values, and with these secrets unless one is missing."""
        if replica.site_values:
            texts = {key: str(available[rules.value_name(key)]) for key in replica.site_values}
            replica = desired_replicas.with_site_values(replica, texts, self.agent.device_status())
        names = desired_replicas.secret_names(replica.deployment, replica.workload)
        if not all(name in available for name in names):
            return replica
        return desired_replicas.with_secret_versions(replica, {e: int(available[e]) for e in names})

    def _as_evidence(self, status: ReplicaStatus) -> ReplicaStatus:
        return leader_updates.as_evidence(status, self.agent.site_decision.leaders)

    def _request_restarts(self, replicas: Iterable[Replica]) -> None:
        """Ask the ``busy`` probes about restarts for new secrets, and record which must wait."""
        agent = self.agent
        agent.rotation_requests = frozenset(
            RestartRequest(e.slot, "secret", e.version) for e in replicas if self._must_ask(e)
        )
        holds = {e.slot: agent.restart_holds.get(e, PROBE_HOLD) for e in agent.rotation_requests}
        self.rotation.delays = {slot: hold for slot, hold in holds.items() if hold}

    def _protect_copies(self, replicas: Iterable[Replica]) -> None:
        """Delay the restart of a ``leader`` workload's replica for new secrets, if that is unsafe.

        It waits until enough current copies of the data would remain, and then for its turn within
        the site's disruption limits.
        """
        site = self.agent.site_decision
        delays = self.rotation.delays
        copies = {each.slot: each for each in replicas if each.workload.leader}
        waiting = [slot for slot, each in copies.items() if self._restarting_values(each)]
        asking = set()
        for slot in waiting:
            if slot in delays or (slot, SAME_REVISION) in site.permits:
                continue
            delays[slot] = leader_updates.rotation_hold(slot, site.leaders) or PERMIT_HOLD
            if delays[slot] == PERMIT_HOLD:
                asking.add(slot)
        self.agent.rotating_copies = frozenset(asking)
        baking = (slot for slot, pin in self.rotation.pins.items() if pin.target and slot in copies)
        self.agent.copy_rotations = dict.fromkeys(baking, "baking")
        self.agent.copy_rotations |= dict.fromkeys(waiting, "waiting")

    def _restarting_values(self, newest: Replica) -> list[tuple[str, int | str]]:
        """Return (name, version) of each changed secret or value for which a replica must restart.

        The result is empty if the replica has failed with its current value. The new value is then
        a correction, which nothing may delay.
        """
        pin = self.rotation.pins.get(newest.slot)
        if pin is None or pin.problem:
            return []
        versions = _versions(newest)
        changed = [(name, e) for name, e in versions.items() if pin.in_use.get(name, e) != e]
        if not changed or self._spec(newest, versions | pin.in_use) == self._spec(newest, versions):
            return []
        return changed

    def _spec(self, replica: Replica, versions: SecretVersions) -> str:
        return container_spec.spec_digest(self._with_versions(replica, versions), self.host)

    def _must_ask(self, newest: Replica) -> bool:
        """Return whether a ``busy`` probe can delay a replica's restart for new secret values."""
        if not (changed := self._restarting_values(newest)) or self._is_stuck(newest):
            return False
        secrets = ((name, version) for name, version in changed if isinstance(version, int))
        if any(self.agent.ledger.is_emergency_secret(*each) for each in secrets):
            return False
        revisions = self.agent.revisions.values()
        return restart_requests.is_protected(newest.deployment, newest.workload.name, revisions)

    def _is_stuck(self, replica: Replica) -> bool:
        """Return whether a replica's site cannot write, so that no local dependant may delay it."""
        return leader_updates.is_stuck(replica.slot, self.agent.site_decision.leaders)

    def _select_versions(
        self, newest: Replica, containers: Iterable[Container], digests: Mapping[str, str]
    ) -> None:
        # An older release may have rotated it, and that must not be undone.
        own = (each for each in containers if each.slot == newest.slot and each.is_running)
        is_rotated = not newest.site_values and any(
            digests.get(each.name) == newest.secrets for each in own
        )
        is_staged = rules.is_staged(self.agent.ledger.site_revisions.get(newest.deployment))
        can_wait = is_staged and not (is_rotated or self._is_stuck(newest))
        spec_with = partial(self._spec, newest)
        self.rotation.select_versions(newest.slot, _versions(newest), spec_with, can_wait=can_wait)

    def _save(self) -> None:
        pins = self.rotation.pins
        device = self.agent.device
        if pins != self._saved:
            # First, so that a full disk cannot keep a value that must be deleted.
            items = (item for each in pins.values() for item in each.in_use.items())
            in_use = {(name, version) for name, version in items if isinstance(version, int)}
            pinned_secrets.keep_only(device.store, device.identity.device, in_use)
            device.store.state.save(STATE_FILE, pins)
            self._saved = dict(pins)

    def _emit_events(self) -> None:
        before = self._announced
        self._announced = dict(self.rotation.pins)
        for slot in sorted(before.keys() & self._announced.keys()):
            old = before[slot]
            new = self._announced[slot]
            if new.problem and not old.problem:
                self.agent.emit_event("rotation failed", slot, new.problem)
            elif old.target and not new.target:
                self.agent.emit_event("rotated", slot, "healthy with its new values")


def _rotates(replica: Replica) -> bool:
    return bool(replica.workload.secrets or replica.site_values) and not replica.workload.run


def _versions(replica: Replica) -> dict[str, int | str]:
    """Return the secret versions and the site's values that a replica has been given."""
    texts = {rules.value_name(key): text for key, text in replica.site_values.items()}
    return {**replica.secret_versions, **texts}


def _sample(
    replica: Replica,
    status: ReplicaStatus,
    observed: PlannerInput,
    plan: ReconcilePlan,
    probes: Mapping[str, ProbeState],
) -> RotationSample:
    record = plan.history[replica.key]
    probe = probes.get(record.process_key)
    own = (each for each in observed.snapshot.containers if each.process_key == record.process_key)
    has_values = any(observed.secret_digests.get(each.name, "") == replica.secrets for each in own)
    return RotationSample(
        status=status,
        process_key=record.process_key,
        has_values=has_values or replica.hold("stops") is not None,
        failures=record.consecutive_failures,
        probed_at=math.inf if probe is None else (None if probe.failures else probe.counted_at),
        problem=record.problem or status.reason or (probe.reason if probe else ""),
    )
