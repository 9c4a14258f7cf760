"""A device's stored role for each unit."""

from typing import Literal

from msgspec import Struct
from msgspec.structs import replace

from edge.model.replication import TakeoverStatus
from node.containers.set_aside import Tail
from node.replication.model.lineage import Lineage, Position, Takeover
from node.replication.model.models import Marks, Snapshot, Unit

Role = Literal["primary", "released", "copy", "promoting", "demoting", "diverging"]
"""What a device has of a unit.

- ``primary``: the original, in Podman's volumes. Only then may the replicas run.
- ``released``: the original after the last sync of a move; the target may now promote its copy.
- ``copy``: a copy in the replication folder, complete or not.
- ``promoting``: the copy is becoming the original.
- ``demoting``: the original is becoming a copy or, without a `snapshot`, diverged volumes.
- ``diverging``: the copy is becoming diverged volumes.
"""


class MoveFailure(Struct, frozen=True):
    """A requested move that is not tried again."""

    request: int
    target: str
    problem: str


class Cause(Struct, frozen=True, omit_defaults=True):
    """Why volumes are set aside."""

    group: str = ""
    """Identifies the volumes that belong together."""
    reason: str = ""
    is_partial: bool = False
    """This field and the next two are as in `node.containers.set_aside.SetAside`."""
    tail: Tail | None = None
    is_replaced: bool = False


class Divergence(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The facts from which a replaced primary decides whether its data is a tail or a fork."""

    is_fork: bool = True
    """False while an original is known to have no more writes than a takeover may lose."""
    min_rank: tuple[int, int, int] = (0, 0, 0)
    """The lowest `Snapshot.rank` of a copy for whose takeover ``is_fork = False`` is valid."""
    takeovers: tuple[Takeover, ...] = ()
    """The last takeovers in the data's history, the newest last."""
    common: Snapshot | None = None
    """In a demotion: the successor's first state, until the volumes have been compared with it."""
    tail: Tail | None = None
    is_replaced: bool = False
    """Together with ``tail``, this classifies the volumes that are being set aside."""


UNKNOWN_DIVERGENCE = Divergence()


class Regrouping(Struct, frozen=True):
    """A copy's move from the folder ``source``, which keeps the volumes of ``rest``."""

    source: str
    unit: Unit
    rest: Unit | None


class Replacement(Struct, frozen=True, kw_only=True):
    """What has to be moved before the version that an operator chose can be promoted."""

    sources: dict[str, str]
    """Volume name → the volume that has its data."""
    copy: Snapshot | None
    """The device's copy, if it has to be kept as diverged."""


class Shutdown(Struct, frozen=True):
    """Records that a standby's daemon stopped while the device ``primary`` had the original."""

    primary: str
    boot: int
    """Identifies the boot in which it stopped."""


class History(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What is known about a unit's newer data, boots and updates."""

    is_linked: bool = False
    """Whether the record has followed every change of the manifest."""
    is_retired: bool = False
    """Whether another record has taken over this record's volumes."""
    regrouping: Regrouping | None = None
    marks: Marks = Marks()
    marker: str = ""
    """The name of the file with the last sync that the volumes contain; "" if there is none."""
    marker_base: Position = Position()
    """The position in the marker file when the epoch began."""
    copy_epochs: dict[str, int] = {}
    """Device → the epoch of its copy, which the lineage must not forget."""
    newer_on: str = ""
    """The device that has announced newer data, of `newer_generation`."""
    newer_generation: int = 0
    later_owners: tuple[str, ...] = ()
    """The devices that have owned the replicas since this data was current."""
    former_owners: tuple[str, ...] = ()
    """The devices that were still on record as owners when this data was current."""
    unheard: tuple[str, ...] = ()
    """The devices that were away when the replicas started on this original.

    The original does not yield to their copies.
    """
    vanished: tuple[str, ...] = ()
    """The volumes that have lost all their files across a boot."""
    finished: int = 0
    """The revision whose run-once jobs do not run again, because the data has their output."""
    unfinished: int = 0
    """The revision whose run-once jobs ran on data that is lost."""
    is_chosen: bool = False
    """Whether an operator has chosen this version, and it has not started yet."""
    is_staged: bool = False
    """Whether the data that is being promoted is in the staging folder instead of the copy's."""
    replacement: Replacement | None = None
    cause: Cause = Cause()
    divergence: Divergence = UNKNOWN_DIVERGENCE
    shutdown: Shutdown | None = None
    outlived: tuple[str, ...] = ()
    """For a primary: the standbys that are off, and that it need not wait for after a boot."""
    takeover: TakeoverStatus | None = None
    """Release 0.6.0 drops this field, `shutdown` and `outlived`."""

    @property
    def classified_cause(self) -> Cause:
        divergence = self.divergence
        return replace(self.cause, tail=divergence.tail, is_replaced=divergence.is_replaced)


NO_HISTORY = History()


class UnitRecord(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a device stores about a unit, before it acts on it or announces it."""

    unit: Unit
    role: Role
    lineage: Lineage = Lineage()
    sync: int = 0
    """For a primary: the end of the block of sync numbers that is reserved for use."""
    snapshot: Snapshot | None = None
    """The data that has been released, or is changing its role."""
    peer: str = ""
    """The other device: a copy's sender, a move's target, or an unfinished move's source."""
    standbys: tuple[str, ...] = ()
    created: dict[str, str] = {}
    """Volume name → its `volume_identity`, to notice a volume that was deleted and recreated."""
    term: int = 0
    """The replicas' takeover counter when they were last assigned here."""
    may_return: bool = False
    """Whether the target of a move sends the data back if the replicas do not become healthy."""
    return_reason: str = ""
    """Why the data is being sent back to the source of its move, or ""."""
    failure: MoveFailure | None = None
    declined: int = 0
    """For a copy: the number of a final sync that this device has promised never to promote."""
    has_moved: bool = False
    """For a copy: whether it was the original, and the hub still assigns the replicas here."""
    history: History = NO_HISTORY

    @property
    def is_in_transit(self) -> bool:
        """Return whether folders of the unit are being renamed."""
        is_changing = self.role in {"promoting", "demoting", "diverging"}
        return is_changing or self.history.regrouping is not None

    @property
    def is_handed_over(self) -> bool:
        """Return whether the original has moved to `peer`, and has yet to become a copy here."""
        return self.role in {"released", "demoting"} and bool(self.peer and self.snapshot)

    def as_primary(self) -> UnitRecord:
        """Return the record of an original that is no longer part of a move."""
        new = replace(self, role="primary", peer="", snapshot=None, may_return=False)
        return new.with_history(replace(self.history, shutdown=None))

    def with_history(self, history: History) -> UnitRecord:
        return replace(self, history=history)

    def with_divergence(self, **changes: object) -> UnitRecord:
        divergence = replace(self.history.divergence, **changes)
        return self.with_history(replace(self.history, divergence=divergence))
