"""API types for deployments, their revisions and their rollouts.

Revisions (fields named ``version``) count from 1, so 0 means none. Waves also count
from 1.
"""

from typing import Annotated

from msgspec import Meta, Struct

from edge.api import doc
from edge.api.conditions import HasConditionsFlag
from edge.api.nodes import ReplicaRow, Timestamp
from edge.model import SealedText
from edge.names import Counter

ROLLOUT_PHASES = (
    "idle",
    "waiting",
    "rolling",
    "paused",
    "promotable",
    "going-back",
    "done",
    "failed",
    "aborted",
)


class DeploymentRow(Struct, frozen=True, kw_only=True):
    """A summary of one deployment."""

    name: str
    version: Counter
    workloads: tuple[str, ...] = ()
    expected: Annotated[Counter, doc("replicas that have a device, or await a closed one")] = 0
    healthy: Annotated[
        Counter,
        doc("number of replicas that are healthy at this revision, or at that of their hold"),
    ] = 0
    unplaced: Annotated[Counter, doc("unschedulable replicas")] = 0
    closed: Annotated[Counter, doc("those of `expected` whose site is closed")] = 0


class Deployments(Struct, frozen=True, kw_only=True):
    """All deployments, sorted by name."""

    deployments: tuple[DeploymentRow, ...] = ()


class Expected(Struct, frozen=True, kw_only=True):
    """A replica that the hub has assigned to a device."""

    slot: str
    node: str
    term: Counter = 0


class UnplacedRow(Struct, frozen=True, kw_only=True):
    """An unschedulable replica, or a one-per-device workload that matches no device."""

    slot: Annotated[str, doc("replica ID; empty if no device matches the workload")] = ""
    workload: str = ""
    reasons: Annotated[dict[str, str], doc("device name → why the replica cannot run there")] = {}
    problem: Annotated[str, doc("one sentence on why the replica cannot be scheduled")] = ""


class SealedTextRow(SealedText, frozen=True, forbid_unknown_fields=False):
    """Encrypted text, with a copy of its key encrypted for each authorised reader."""


def sealed_log_row(log: SealedText | None) -> SealedTextRow | None:
    """Convert a failed replica's encrypted log tail to its API type."""
    return SealedTextRow(box=log.box, keys=log.keys) if log else None


class FailureRow(Struct, frozen=True, kw_only=True):
    """A replica that fails at the newest revision, as reported by its device."""

    slot: str
    node: str
    reason: str = ""
    log: Annotated[
        SealedTextRow | None, doc("the failed replica's last log lines, encrypted for operators")
    ] = None


class SwitchRow(Struct, frozen=True, kw_only=True):
    """A site that waits for its layout switch, or has not finished it."""

    site: str
    code: Annotated[
        str,
        doc(
            "before the switch: `held`, `offline`, `needed` (an offline device without which the "
            "new replicas cannot start), `outdated`, `unschedulable`, `preparing`, `turn`, "
            "`window`, `busy` or `copies`; during it: `switching`, or `blocked` by a silent device"
        ),
    ]
    reason: Annotated[str, doc("what the site waits for, as a phrase that follows its name")] = ""
    is_closed: Annotated[bool, doc("whether it waits only for a closed site to open")] = False


class Status(Struct, frozen=True, kw_only=True):
    """The status of a deployment and its replicas."""

    name: str
    version: Counter
    digest: Annotated[str, doc("digest of the signed document")] = ""
    deleted: bool = False
    expected: tuple[Expected, ...] = ()
    unplaced: tuple[UnplacedRow, ...] = ()
    replicas: tuple[ReplicaRow, ...] = ()
    failures: Annotated[tuple[FailureRow, ...], doc("failing replicas of the newest revision")] = ()
    held_sites: Annotated[
        dict[str, Counter], doc("site → the revision on which `edgectl rollout hold` keeps it")
    ] = {}
    has_conditions: HasConditionsFlag = False
    switches: Annotated[tuple[SwitchRow, ...], doc("sites that lack the revision's layout")] = ()


class Revision(Struct, frozen=True, kw_only=True):
    """One revision in a deployment's history."""

    version: Counter
    issued_at: Timestamp = 0.0
    deleted: Annotated[bool, doc("whether this revision deletes the deployment")] = False
    is_newest: bool = False
    is_rolled_back: Annotated[bool, doc("whether its rollout failed or was aborted")] = False
    failed_sites: Annotated[tuple[str, ...], doc("the sites at which it has failed")] = ()
    workloads: Annotated[Counter, doc("number of workloads")] = 0


class UnitRow(Struct, frozen=True, kw_only=True, gc=False):
    """The rollout status of one replica."""

    slot: str
    node: str
    site: str = ""
    wave: Counter = 0
    version: Annotated[Counter, doc("its current revision")] = 0
    wanted: Annotated[Counter, doc("its desired revision")] = 0
    state: str = ""
    healthy: bool = False
    proved: Annotated[bool, doc("whether the new revision stayed healthy long enough")] = False
    bad: Annotated[bool, doc("whether the new revision failed")] = False
    online: bool = True
    unverified: Annotated[
        str, doc("the code of its condition `unverified`, or `stopped` or `hardware`")
    ] = ""
    awaited_rules: Annotated[
        tuple[str, ...], doc("the rules in `fail_on` whose readings it waits for")
    ] = ()
    ignored_rules: Annotated[
        tuple[str, ...], doc("the rules in `fail_on` that were firing before its update")
    ] = ()
    missing_need: Annotated[
        str, doc("a workload that it waits for, which is offline or unschedulable at its site")
    ] = ""
    waits_for: Annotated[str, doc("`window`, `busy` or `copies`, if its update waits for that")] = (
        ""
    )
    opens_at: Annotated[
        float | None, doc("Unix time when the window that it waits for opens, if that is known")
    ] = None
    reason: str = ""
    log: Annotated[SealedTextRow | None, doc("a failed replica's last log lines, encrypted")] = None
    reconnecting: Annotated[
        bool, doc("whether its device may be offline only because the hub or broker just restarted")
    ] = False
    closed_until: Annotated[str, doc("when its site opens, for people; empty if not closed")] = ""
    may_fail_over: Annotated[bool, doc("whether a neighbour may take over from its device")] = False


class ControlRow(Struct, frozen=True, kw_only=True):
    """The latest operator command for a rollout, such as pause or abort."""

    version: Counter
    action: str
    target: Annotated[Counter, doc("the revision that the command applies to")]


class RolloutRow(Struct, frozen=True, kw_only=True):
    """The rollout status of a deployment's newest revision."""

    name: str
    version: Counter
    fallback: Annotated[Counter, doc("the revision to roll back to")] = 0
    strategy: Annotated[str, doc("the rollout strategy; empty if all replicas update at once")] = ""
    phase: Annotated[
        str,
        Meta(
            description="`waiting` for busy applications, or for update windows, of which the "
            "first opens at `deadline`; `promotable` when "
            "a blue-green rollout runs both revisions and awaits the operator; `idle` "
            "without rollout limits",
            extra_json_schema={"enum": ROLLOUT_PHASES},
        ),
    ] = "idle"
    wave: Annotated[Counter, doc("the current wave")] = 0
    waves: Annotated[Counter, doc("number of waves")] = 0
    reason: str = ""
    since: Annotated[Timestamp, doc("when the rollout's current phase and wave began")] = 0.0
    deadline: Annotated[float | None, doc("Unix time when the rollout phase ends, if ever")] = None
    unavailable: Annotated[Counter, doc("replicas that are down")] = 0
    allowed: Annotated[Counter, doc("how many replicas may be down at once during the rollout")] = 0
    control: ControlRow | None = None
    awaits_only_sites: Annotated[
        bool, doc("the last wave waits only for sites' own windows and for busy applications")
    ] = False
    can_stage_releases: Annotated[
        bool,
        doc("whether the devices at the deployment's sites accept a default rollout of a release"),
    ] = False
    began_healthy: Annotated[bool, doc("all online replicas worked when it began")] = False
    stranded: Annotated[
        tuple[str, ...],
        doc(
            "devices that cannot update until earlier waves report healthy; "
            "promoting the rollout updates them, as does aborting a rollback"
        ),
    ] = ()
    units: tuple[UnitRow, ...] = ()
    switches: Annotated[
        tuple[SwitchRow, ...], doc("sites that lack the revision's layout, in any phase")
    ] = ()

    @property
    def awaited_closed_units(self) -> list[UnitRow]:
        """Return the replicas at closed sites, if the rollout waits for nothing else."""
        pending = [e for e in self.units if e.wave <= self.wave and not (e.proved or e.bad)]
        if self.phase != "rolling" or any(each.online and each.node for each in pending):
            return []
        return [each for each in pending if each.closed_until]

    @property
    def nodes_not_rolled_back(self) -> list[str]:
        """Return the devices that last reported the revision of a failed or aborted rollout."""
        if self.phase not in {"failed", "aborted"} or not self.fallback:
            return []
        return sorted({each.node for each in self.units if each.version == self.version})
