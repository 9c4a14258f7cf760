"""Blue-green rollouts: tracks the old (blue) replica that runs next to the new one.

Rules (docs/adr/0011-rollouts.md):

- When a newer revision is assigned, the serving one becomes blue and keeps running. If
  nothing ran before, blue is the rollback revision, so a moved or taken-over replica has
  both sides too.
- Blue is removed `keep_for` seconds after the new revision is promoted and has stayed healthy here
  for the required period. Once removed, it never returns.
- If a third revision arrives, it replaces an unpromoted one and blue stays, while a promoted one
  becomes blue. So at most two revisions of a replica run at once.

Time is measured with CLOCK_BOOTTIME, so wall clock jumps have no effect. After a
reboot, only the saved time plus the uptime count. So blue may be removed late, but
never early.
"""

from collections.abc import Mapping

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import Workload
from edge.names import Counter, Seconds
from edge.rollout import order, strategies

MIN_REMOVAL_TIMER_SAVE_INTERVAL = 60.0
"""The least seconds between saves of an old replica's removal timer, to limit flash wear."""
MAX_REMOVAL_TIMER_SAVES = 8
"""The most times that an old replica's removal timer is saved, however long it runs."""


class BlueReplica(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True,
    forbid_unknown_fields=True,
):  # fmt: skip
    """The stored state of the old (blue) replica in a blue-green rollout."""

    beside: Counter
    """The new (green) revision that the old replica runs beside."""
    version: Counter = 0
    """The old (blue) revision; 0 if it was removed or never existed."""
    since: Seconds | None = None
    """When the removal timer was last saved (CLOCK_BOOTTIME); None until the promotion."""
    counted: Seconds = 0.0
    """Seconds that the removal timer had run when it was last saved."""

    @property
    def is_removal_timer_running(self) -> bool:
        """Return whether the new revision is promoted and the old one's removal timer runs."""
        return self.version > 0 and self.since is not None


BlueReplicas = Mapping[str, BlueReplica]
"""The old (blue) replicas of blue-green rollouts, by replica ID."""


class GreenRevision(Struct, frozen=True, kw_only=True):
    """The new (green) revision of a replica in a blue-green rollout."""

    version: int
    previous: int = 0
    """The revision that the replica ran until now, or 0."""
    rollback: int = 0
    """The rollback revision, or 0 if it cannot run for this replica."""
    is_promoted: bool = False
    was_promoted: bool = False
    """Whether the revision that the replica ran until now had been promoted to get traffic."""


def keeps_old_replica(deployment: Deployment, workload: Workload) -> bool:
    """Return whether an update of this workload keeps the old replica running."""
    rollout = deployment.rollout
    if rollout is None or not deployment.fallback:
        return False
    has_two_sets = strategies.get_strategy(rollout.strategy).has_two_sets
    return has_two_sets and not order.clash(workload, rollout)


def choose_blue_replica(green: GreenRevision, current: BlueReplica | None) -> BlueReplica:
    """Choose the old (blue) replica to keep running next to a new (green) revision."""
    if current is not None and current.beside == green.version:
        return current
    if green.previous in {0, green.version}:
        # Nothing ran here before, or the record of it is lost.
        return BlueReplica(beside=green.version, version=0 if green.is_promoted else green.rollback)
    is_waiting = current is not None and current.version and current.since is None
    if current and is_waiting and current.beside == green.previous and not green.was_promoted:
        return BlueReplica(beside=green.version, version=current.version)
    return BlueReplica(beside=green.version, version=green.previous)


def advance_removal_timer(blue: BlueReplica, keep_for: float, now: float) -> BlueReplica:
    """Advance the timer that removes the old replica `keep_for` seconds after promotion.

    ``now`` is CLOCK_BOOTTIME.
    """
    if blue.since is None:
        blue = replace(blue, since=now)
    elif blue.since > now:  # the device has rebooted
        blue = replace(blue, since=0.0)
    since = blue.since or 0.0
    total = blue.counted + now - since
    if total >= keep_for:
        return BlueReplica(beside=blue.beside)
    save_interval = max(MIN_REMOVAL_TIMER_SAVE_INTERVAL, keep_for / MAX_REMOVAL_TIMER_SAVES)
    return replace(blue, since=now, counted=total) if now - since >= save_interval else blue


def old_replica_removal_time(blue: BlueReplica, keep_for: float) -> float | None:
    """Return the CLOCK_BOOTTIME at which the old replica is removed; None before promotion."""
    if not blue.version or blue.since is None:
        return None
    return blue.since + keep_for - blue.counted
