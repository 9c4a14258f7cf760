"""Keeps a revision from being blamed for a disk or a Podman that has just broken.

A failure counts only once the disk and Podman have been checked since it was seen, which takes
milliseconds on a working device. If either had a fault at about that time, the replica first gets
time to recover. That happens once, because a bad revision can itself stall the device.
"""

from collections.abc import Mapping
from math import inf

from msgspec import Struct, field

from node.device.sickness import DeviceChecks

RECOVERY_TIME = 30.0
"""Seconds for which a fault of the device explains the failure of a replica."""
STALLED_AFTER = 5.0
"""Checks that take more seconds than this show a stall of the device."""
POLL_INTERVAL = 0.5
"""Seconds between looks at the result of the checks."""
type ReplicaRevision = tuple[str, int]


class _Suspicion(Struct, frozen=True):
    reason: str
    since: float


class FailureVerdicts(Struct, frozen=True, kw_only=True):
    """The failures of one reconcile pass, by replica ID."""

    confirmed: Mapping[str, str] = {}
    """Replica ID → why its revision has failed."""
    unconfirmed: frozenset[str] = frozenset()
    """The replicas whose failure waits for the checks of the device."""
    needs_checks: bool = False
    """Whether a failure is new, so that the caller must start those checks."""
    wake_at: float = inf


class FailureChecker(Struct):
    """Holds back the failures of new revisions until the device is known to work."""

    _suspicions: dict[ReplicaRevision, _Suspicion] = field(default_factory=dict)
    _excused_until: dict[ReplicaRevision, float] = field(default_factory=dict)

    def judge(
        self,
        failing: Mapping[str, str],
        watched: Mapping[str, int],
        checks: DeviceChecks,
        now: float,
    ) -> FailureVerdicts:
        """Sort the ``failing`` replicas; ``watched`` has the revision of each one that bakes."""
        current = watched.items()
        self._excused_until = {k: at for k, at in self._excused_until.items() if k in current}
        suspicions = {key: each for key, each in self._suspicions.items() if key in current}
        new = {
            key: _Suspicion(failing[key[0]], now)
            for key in current
            if key[0] in failing and key not in suspicions
            if now >= self._excused_until.get(key, -inf)
        }
        confirmed: dict[str, str] = {}
        self._suspicions = {}
        for key, each in (suspicions | new).items():
            has_stalled = now > each.since + STALLED_AFTER
            is_explained = has_stalled or checks.faulty_at > each.since - RECOVERY_TIME
            if checks.passed_at < each.since:
                self._suspicions[key] = each
            elif is_explained and key not in self._excused_until:
                self._excused_until[key] = now + RECOVERY_TIME
            else:
                confirmed[key[0]] = each.reason
        unconfirmed = frozenset(slot for slot, _ in self._suspicions)
        ends = (at for at in self._excused_until.values() if at > now)
        return FailureVerdicts(
            confirmed=confirmed,
            unconfirmed=unconfirmed,
            needs_checks=bool(new),
            wake_at=now + POLL_INTERVAL if unconfirmed else min(ends, default=inf),
        )
