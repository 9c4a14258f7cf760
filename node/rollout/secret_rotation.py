"""Rotates secrets on one device: which replica uses which values, and whether new ones work.

- With a ``[rollout]``, a deployment's replicas switch one at a time. The others stay pinned to
  their old values until that replica has been healthy for the bake time.
- A replica that fails with a new value keeps it, and blocks the others until it recovers. A replica
  whose turn has begun gets any later value at once, so a corrected value never waits.
- A replica that was already failing, or does not run, switches without a test.
- A replica whose restart a ``busy`` probe delays keeps its values, and its place in the order.
- A leader's copy that waits for a missing one loses its place, as its clients may need the values.

The values of the site's record change in the same way. A value's text serves as its version, so a
replica keeps the old one although the device stores only the newest record.

The hub limits how many devices rotate at once (`hub.rollouts.secret_rotation`).
"""

import math
from collections.abc import Callable, Collection, Iterable, Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import ReplicaStatus, conditions
from edge.names import deployment_of
from edge.restarts import secret_rotation as rules
from edge.rollout.health_timer import HealthTimer
from edge.rollout.shapes import FIRST_DEVICE_ROLLOUT
from edge.runs import dependencies
from node.containers.replica import Blocker
from node.rollout.failures import MAX_REASON_LENGTH

SecretVersions = Mapping[str, int | str]
"""A secret's full name → its version, and the placeholder of a site's value → its text."""
FAILURES_TO_REJECT = 2
"""Exits or failed health checks after which a value counts as broken, as for a new revision."""
BAKE_POLL_INTERVAL = 1.0  # seconds; a passed probe does not wake the reconciler
DELAY_CONDITIONS = {
    conditions.BUSY_HOLD: conditions.ROTATION_BUSY,
    conditions.COPIES_HOLD: conditions.ROTATION_COPIES,
}
"""The delays that may last for any time, each with the code of the condition that reports it."""


class SecretPin(Struct, frozen=True, kw_only=True):
    """The secret versions of one replica. It is stored on disk."""

    versions: dict[str, int | str]
    """The versions that the replica last ran with successfully, or first started with."""
    spec: str = ""
    """The hash of the replica's container spec with these versions."""
    target: dict[str, int | str] = {}
    """The new versions that the replica is being tested with, if any."""
    problem: str = ""
    """Why the replica failed with the new versions, or ""."""

    @property
    def in_use(self) -> dict[str, int | str]:
        return self.target or self.versions


class RotationSample(Struct, frozen=True, kw_only=True):
    """The health of one service replica after a reconcile pass."""

    status: ReplicaStatus
    process_key: str = ""
    has_values: bool = True
    """Whether the replica's container has been given the versions that it should use."""
    failures: int = 0
    """Consecutive exits and failed health checks."""
    probed_at: float | None = None
    """When the last probe passed; infinity without a health check, and None if it failed."""
    problem: str = ""

    @property
    def is_failing(self) -> bool:
        is_left_running = self.status.state == "running"  # with `health.restart = false`
        return not self.status.healthy and (is_left_running or self.failures >= FAILURES_TO_REJECT)

    @property
    def is_active(self) -> bool:
        """Return whether the replica serves or is about to, so that it can test a new value."""
        return self.status.state in {"running", "starting"} and not self.is_failing


class _BakeTimer(Struct, frozen=True, kw_only=True):
    started_at: float
    health: HealthTimer = HealthTimer()
    check_at: float = math.inf


class SecretRotation(Struct, kw_only=True):
    """The rotation state of this device's service replicas; times are CLOCK_BOOTTIME."""

    pins: dict[str, SecretPin] = field(default_factory=dict)
    delays: dict[str, Blocker] = field(default_factory=dict)
    """The replicas that must not restart for new values yet."""
    _timers: dict[str, _BakeTimer] = field(default_factory=dict)

    def select_versions(
        self,
        slot: str,
        newest: SecretVersions,
        spec_with: Callable[[SecretVersions], str],
        *,
        can_wait: bool,
    ) -> None:
        """Choose the secret versions that a replica must use now, and store them in `pins`.

        ``newest`` has the newest version of each of its secrets. With ``can_wait``, the replica
        keeps its old values until its turn. If its container is being replaced anyway, it gets the
        newest values at once. That does not apply to values that have failed in another replica.

        ``spec_with`` hashes the container's spec for given secret versions. A changed hash shows
        that the container is being replaced.
        """
        pin = self.pins.get(slot) or SecretPin(versions=dict(newest))
        old = {name: pin.versions.get(name, version) for name, version in newest.items()}
        spec = spec_with(old)
        is_kept = can_wait and (spec == pin.spec or self._has_failed(deployment_of(slot)))
        if slot in self.delays and pin.spec in {"", spec}:
            self.pins[slot] = replace(pin, spec=spec)
        elif not pin.target and (old == newest or is_kept):
            self.pins[slot] = SecretPin(versions=old, spec=spec)
        elif pin.target != newest:
            self._begin(slot, newest)

    def keep_only(self, slots: Collection[str]) -> None:
        """Forget all replicas except these."""
        self.pins = {slot: each for slot, each in self.pins.items() if slot in slots}
        self._timers = {slot: each for slot, each in self._timers.items() if slot in slots}

    def advance(
        self,
        samples: Iterable[RotationSample],
        deployments: Mapping[str, Deployment],
        newest: SecretVersions,
        now: float,
    ) -> None:
        """Check the replicas that have new values, and give the next replica its turn."""
        by_deployment: dict[str, list[RotationSample]] = {}
        for sample in samples:
            by_deployment.setdefault(sample.status.deployment, []).append(sample)
        for name, replicas in by_deployment.items():
            testing = [each for each in replicas if self._is_testing(each.status.slot)]
            for sample in testing:
                self._bake(sample, deployments.get(name), now)
            if not testing:  # otherwise the next pass must first pin the test's result
                self._begin_next(replicas, deployments.get(name), newest)

    def next_check_time(self) -> float:
        """Return when to check the replicas again even without an event; infinity for never."""
        return min((each.check_at for each in self._timers.values()), default=math.inf)

    def annotate(self, status: ReplicaStatus, newest: SecretVersions) -> ReplicaStatus:
        """Return a replica's status with the state of its secret rotation added.

        The replica is shown as waiting whenever it uses a version older than ``newest``, even
        before its rotation has begun. Otherwise a report that lists a new secret as stored would
        suggest that the replica already uses it.
        """
        pin = self.pins.get(status.slot)
        if pin is None:
            return status
        if outdated := _changed_names(pin.in_use, newest):
            text = f"still has the old value of {', '.join(outdated)}"
            delay = self.delays.get(status.slot)
            cause = delay.reason if delay else status.reason
            status = _with_state(status, "waiting", outdated, text, cause)
            if delay and (code := DELAY_CONDITIONS.get(delay.code)):
                return conditions.add(status, conditions.create(conditions.ROTATION, code))
            return status
        if not pin.target:
            return status
        changed = _changed_names(pin.versions, pin.target)
        subject = f"with the new value of {', '.join(changed) or 'a secret'}"
        if pin.problem:
            return _with_state(status, "failed", changed, f"{subject}: {pin.problem}")
        return _with_state(status, "baking", changed, f"checking health {subject}", status.reason)

    def _is_testing(self, slot: str) -> bool:
        return slot in self.pins and bool(self.pins[slot].target)

    def _has_failed(self, deployment: str) -> bool:
        return any(e.problem for slot, e in self.pins.items() if deployment_of(slot) == deployment)

    def _begin(self, slot: str, newest: SecretVersions) -> None:
        self.pins[slot] = replace(self.pins[slot], target=dict(newest), problem="")
        self._timers.pop(slot, None)

    def _begin_next(
        self, replicas: list[RotationSample], deployment: Deployment | None, newest: SecretVersions
    ) -> None:
        """Start the turn of one outdated replica, dependencies (``needs``) first."""
        candidates = {}
        for sample in replicas:
            slot = sample.status.slot
            pinned = self.pins[slot].versions if slot in self.pins else {}
            delay = self.delays.get(slot)
            lacks_copy = delay is not None and delay.code == conditions.COPIES_HOLD
            if lacks_copy or not _changed_names(pinned, newest):
                continue
            target = {name: newest.get(name, version) for name, version in pinned.items()}
            if sample.is_active or slot in self.delays:
                candidates[slot] = target
            else:
                self.pins[slot] = SecretPin(versions=target)
        starting = [each for each in replicas if each.is_active and not each.status.healthy]
        # While a replica is starting, no healthy one may stop.
        statuses = [each.status for each in starting or replicas if each.status.slot in candidates]
        if statuses:
            workloads = deployment.workloads_by_name if deployment else {}
            _, first = min(
                (dependencies.count_dependencies(workloads, each.workload), each.slot)
                for each in statuses
            )
            if first not in self.delays:
                self._begin(first, candidates[first])

    def _bake(self, sample: RotationSample, deployment: Deployment | None, now: float) -> None:
        status = sample.status
        pin = self.pins[status.slot]
        timer = self._timers.pop(status.slot, _BakeTimer(started_at=now))
        is_healthy = status.healthy and sample.has_values and sample.probed_at is not None
        health = timer.health.observe(now, is_healthy=is_healthy, process=sample.process_key)
        if is_healthy:
            check_at = health.since + _bake_time(deployment, status.workload, pin)
            is_probed = (sample.probed_at or 0.0) > health.since
            if status.state == "ready" or (is_probed and now >= check_at):
                self.pins[status.slot] = SecretPin(versions=pin.target)
                return
        else:
            late_at = timer.started_at + rules.deadline(deployment)
            if not pin.problem and (sample.is_failing or now >= late_at):
                problem = sample.problem or "not healthy within progress_deadline"
                pin = self.pins[status.slot] = replace(pin, problem=problem[:MAX_REASON_LENGTH])
            check_at = math.inf if pin.problem else late_at
            if status.healthy:
                check_at = now
        if check_at <= now:
            check_at = now + BAKE_POLL_INTERVAL
        self._timers[status.slot] = replace(timer, health=health, check_at=check_at)


def _bake_time(deployment: Deployment | None, workload: str, pin: SecretPin) -> float:
    """Return the bake time. Without ``[rollout]``, a site's value is tested like a revision."""
    is_value = rules.keys_in(_changed_names(pin.versions, pin.target))
    is_unchecked = (
        deployment and not deployment.rollout and workload in deployment.unchecked_services
    )
    if is_value and is_unchecked:
        return FIRST_DEVICE_ROLLOUT.healthy_for
    return rules.bake_time(deployment)


def _with_state(
    status: ReplicaStatus, state: rules.RotationState, names: Collection[str], *details: str
) -> ReplicaStatus:
    is_value = bool(rules.keys_in(names))
    listed = " ".join(names) if is_value or state == "failed" else ""
    condition = conditions.create(conditions.ROTATION, state, secrets=listed)
    reason = rules.format_reason(state, *details, is_value=is_value)
    return conditions.add(replace(status, reason=reason), condition)


def _changed_names(old: SecretVersions, new: SecretVersions) -> list[str]:
    """Return the secrets whose version differs."""
    return [name for name in sorted(old) if new.get(name, old[name]) != old[name]]
