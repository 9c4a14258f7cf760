"""Immutable data types of the hub's rollouts: inputs, stored progress and results.

`hub.rollouts.units` builds a unit (a replica on its device) from assignments and device reports,
and `hub.rollouts.state_machine` advances the rollout. Its progress (`StoredRolloutProgress`)
is stored in the database with each scheduling decision.
A hub that lost it continues from assignments and
reports: more slowly, but to the same outcome.
"""

from collections.abc import Mapping
from typing import Literal

import msgspec
from msgspec import Struct

from edge.documents import Control
from edge.model import SealedText
from edge.rollout.shapes import Rollout

Phase = Literal[
    "rolling", "waiting", "paused", "promotable", "done", "going-back", "failed", "aborted"
]
"""``waiting``: no window is open.

``paused``: by the operator, or for lack of progress. ``promotable``: both sets of a
blue-green rollout run until the operator decides. ``going-back``: a rollback, which
ends as ``failed`` or ``aborted``.
"""
RolloutFinalResult = Literal["", "done", "failed", "aborted"]


class RolloutReplica(Struct, frozen=True, kw_only=True):
    """One replica that a rollout updates, on the device where it is scheduled."""

    slot: str
    node: str
    site: str = ""
    wave: int = 0
    rank: int = 0
    """Its position in dependency order; lower ranks are updated first."""
    running: int = 0
    """The revision that its device reports, or 0 for none."""
    assigned: int = 0
    """The revision last assigned to it on that device, or 0 for none."""
    state: str = ""
    healthy: bool = False
    is_failing: bool = False
    """Whether it was started but does not stay healthy."""
    proved: bool = False
    """Whether the new revision passed its health checks here."""
    bad: bool = False
    """Whether the new revision failed here."""
    online: bool = True
    can_roll_back: bool = True
    """Whether the previous revision has this replica and may run on this device."""
    reason: str = ""
    log: SealedText | None = None

    @property
    def is_first_start_on_device(self) -> bool:
        """Return whether no revision of this replica ran on, or was assigned to, its device."""
        return not (self.running or self.assigned)


class UnexpectedUpdatedReplica(Struct, frozen=True, kw_only=True):
    """A replica that runs the new revision on a device where the rollout does not expect it."""

    node: str
    online: bool


class RolloutReplicasAndControls(Struct, frozen=True, kw_only=True):
    """The replicas in one deployment's rollout, with operators' commands such as pause."""

    deployment: str
    version: int
    fallback: int
    units: tuple[RolloutReplica, ...]
    together: bool = False
    """Whether all replicas on a device are updated together."""
    control: Control | None = None
    """The operator's latest command (such as pause or promote) for this revision."""
    is_aborted: bool = False
    """Whether an operator aborted the rollout, which cannot be undone."""
    strays: tuple[UnexpectedUpdatedReplica, ...] = ()
    presence_known_at: float = 0.0
    """When the hub knows which devices are online; no update starts before then."""

    def has_new_revision(self, unit: RolloutReplica) -> bool:
        """Return whether a replica runs, or is assigned, the new revision."""
        return self.version in {unit.assigned, unit.running}

    @property
    def nodes_on_new_revision(self) -> list[str]:
        """Return the devices that are known to run the new revision."""
        nodes = {unit.node for unit in self.units if unit.running == self.version}
        return sorted(nodes.union(each.node for each in self.strays))


class StoredRolloutProgress(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A rollout's stored progress; times are in seconds since the epoch."""

    since: float
    """When it entered this phase or wave."""
    progress_at: float
    """When a replica last passed its health checks, or a wave started."""
    phase: Phase = "rolling"
    reason: str = ""
    wave: int = 0
    verdict: RolloutFinalResult = ""
    """Final once set; ``failed`` and ``aborted`` are set when the rollback begins."""
    proved: int = 0
    """How many replicas had passed their health checks at the last step."""
    is_timed: bool = False
    """Whether the progress deadline applied at the last step."""
    is_rested: bool = False
    """Whether the hub was down and does not yet know which devices are online.

    All timers restart while this is set.
    """
    control: int = 0
    """The version of the latest operator command (such as pause) that was applied."""
    paused: str = ""
    """Why the hub paused the rollout by itself."""
    accused: tuple[str, ...] = ()
    """The replicas whose failure caused that pause."""
    failing: tuple[str, ...] = ()
    """Replicas that also failed on the previous revision."""
    unseen: tuple[str, ...] = ()
    """Replicas that were never seen healthy on the previous revision."""
    harmless: tuple[str, ...] = ()
    """Replicas where the revision failed without stopping the rollout."""
    new: tuple[str, ...] = ()
    """New replicas that are not up yet; they do not count as unavailable."""
    changing: dict[str, float] = {}
    """Replicas that are changing revision, and when they started."""
    doubted: dict[str, float] = {}
    """Failed replicas that may have been failing before, and since when."""

    @property
    def ignored_replica_ids(self) -> frozenset[str]:
        """Return the replicas that are neither waited for nor counted as failures."""
        return frozenset((*self.failing, *self.harmless))

    @property
    def is_rollback(self) -> bool:
        """Return whether the rollout is rolling back or has rolled back."""
        return self.verdict in {"failed", "aborted"}


class RolloutInput(Struct, frozen=True, kw_only=True):
    """The input to one step of the rollout state machine; ``now`` is a Unix time."""

    rollout: Rollout
    scope: RolloutReplicasAndControls
    memory: StoredRolloutProgress
    now: float

    @property
    def knows_online_devices(self) -> bool:
        """Return whether the hub knows which devices are online."""
        return self.now >= self.scope.presence_known_at

    def progress_deadline_from(self, since: float) -> float:
        """Return the progress deadline of a change that started at ``since``."""
        return since + self.rollout.progress_deadline


class RolloutStepResult(Struct, frozen=True, kw_only=True):
    """The result of advancing a rollout: its new progress and the revision for each replica."""

    memory: StoredRolloutProgress
    versions: Mapping[str, int]
    """Replica → its revision; 0 means that nothing may run there yet."""
    unavailable: int = 0
    """Replicas that are unavailable because of the rollout, as far as the hub knows."""
    allowed: int = 0
    deadline: float | None = None
    """When it pauses for lack of progress, or when its window opens."""
    wake_at: float | None = None
    """When to step again even if nothing is reported."""
