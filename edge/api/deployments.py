"""What the hub tells of deployments, their versions and their rollouts.

Versions count from 1, so 0 is none; waves count from 1, as people do.
"""

from typing import Annotated

from msgspec import Meta, Struct

from edge.api.nodes import At, ReplicaRow
from edge.model import SealedText
from edge.names import Counter

PHASES = (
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
"""What a rollout can be in."""


class DeploymentRow(Struct, frozen=True, kw_only=True):
    """A deployment in a line."""

    name: str
    version: Counter
    workloads: tuple[str, ...] = ()
    expected: Annotated[Counter, Meta(description="replicas that have a place")] = 0
    healthy: Annotated[
        Counter, Meta(description="replicas that are healthy at this version")
    ] = 0
    unplaced: Annotated[Counter, Meta(description="replicas without a place")] = 0


class Deployments(Struct, frozen=True, kw_only=True):
    """Every deployment there is, by name."""

    deployments: tuple[DeploymentRow, ...] = ()


class Expected(Struct, frozen=True, kw_only=True):
    """A replica that the hub wants on a device."""

    slot: str
    node: str
    term: Counter = 0


class UnplacedRow(Struct, frozen=True, kw_only=True):
    """A replica without a place, or an `every` workload without a device."""

    slot: Annotated[str, Meta(description="empty where no device has the label")] = ""
    workload: str = ""
    reasons: Annotated[
        dict[str, str], Meta(description="device → why it cannot run there")
    ] = {}
    problem: Annotated[str, Meta(description="the same in a sentence")] = ""


class SealedTextRow(SealedText, frozen=True, forbid_unknown_fields=False):
    """Text in a box, and the key of the box sealed to each who may read it."""


def log_row(log: SealedText | None) -> SealedTextRow | None:
    """Return the last lines of what failed, as the API tells them."""
    return SealedTextRow(box=log.box, keys=log.keys) if log else None


class FailureRow(Struct, frozen=True, kw_only=True):
    """A replica on which the newest version fails, as its device says."""

    slot: str
    node: str
    reason: str = ""
    log: Annotated[
        SealedTextRow | None,
        Meta(description="its last lines, which operators can open"),
    ] = None


class Status(Struct, frozen=True, kw_only=True):
    """How a deployment stands."""

    name: str
    version: Counter
    digest: Annotated[str, Meta(description="of the signed document")] = ""
    deleted: bool = False
    expected: tuple[Expected, ...] = ()
    unplaced: tuple[UnplacedRow, ...] = ()
    replicas: tuple[ReplicaRow, ...] = ()
    failures: Annotated[
        tuple[FailureRow, ...],
        Meta(description="where the newest version ended again and again"),
    ] = ()


class Revision(Struct, frozen=True, kw_only=True):
    """A version of a deployment."""

    version: Counter
    issued_at: At = 0.0
    deleted: Annotated[bool, Meta(description="whether it ended the deployment")] = (
        False
    )
    is_newest: bool = False
    workloads: Annotated[Counter, Meta(description="how many")] = 0


class UnitRow(Struct, frozen=True, kw_only=True):
    """A replica in a rollout."""

    slot: str
    node: str
    site: str = ""
    wave: Counter = 0
    version: Annotated[Counter, Meta(description="the one it runs")] = 0
    wanted: Annotated[Counter, Meta(description="the one it is to run")] = 0
    state: str = ""
    healthy: bool = False
    proved: Annotated[
        bool,
        Meta(description="whether the new version was healthy for as long as asked"),
    ] = False
    bad: Annotated[bool, Meta(description="whether the new version failed here")] = (
        False
    )
    online: bool = True
    reason: str = ""
    log: Annotated[
        SealedTextRow | None,
        Meta(description="the last lines of what failed, which operators can open"),
    ] = None


class ControlRow(Struct, frozen=True, kw_only=True):
    """The operators' newest word on a rollout."""

    version: Counter
    action: str
    target: Annotated[Counter, Meta(description="the version it is about")]


class RolloutRow(Struct, frozen=True, kw_only=True):
    """Where the rollout of a deployment's newest version stands."""

    name: str
    version: Counter
    fallback: Annotated[Counter, Meta(description="the one to go back to")] = 0
    strategy: Annotated[str, Meta(description="empty where there are no limits")] = ""
    phase: Annotated[
        str,
        Meta(
            description="`waiting` for its window until `deadline`; `promotable` when "
            "both sets of a blue-green rollout run and the operator decides; `idle` "
            "where there are no limits",
            extra_json_schema={"enum": PHASES},
        ),
    ] = "idle"
    wave: Annotated[Counter, Meta(description="the open one")] = 0
    waves: Annotated[Counter, Meta(description="how many there are")] = 0
    reason: str = ""
    since: Annotated[At, Meta(description="when it came to this phase and wave")] = 0.0
    deadline: Annotated[
        float | None,
        Meta(description="when this phase is over, epoch seconds; null for never"),
    ] = None
    unavailable: Annotated[Counter, Meta(description="replicas that are down")] = 0
    allowed: Annotated[Counter, Meta(description="how many may be")] = 0
    control: ControlRow | None = None
    stranded: Annotated[
        tuple[str, ...],
        Meta(
            description="devices that have to change and for whom no evidence is left: "
            "they do on a promote, or on an abort while all go back"
        ),
    ] = ()
    units: tuple[UnitRow, ...] = ()
