"""The records of a handover, which is a planned move of replicas to another device.

Invariants:

- A handover of data has succeeded only if its target has stored a receipt for the last sync that
  its source released, and the source has not used the data since. It may also end as cancelled, or
  as failed over. Where the replicas run proves nothing.
- The source stores its release before it announces it, so no restart changes the outcome.
- The attempts of a ``strict`` job are counted by run, and the counts follow the job. They travel
  through the voters within a site, and through the hub when a drain moves it to another site.
- A unit makes one planned change at a time. It does not stop for a handover while an update
  replaces its containers, and gets no update from that stop until it is healthy on the target.
  A failover, a rollback, a stop and a deletion wait for neither.
"""

from typing import Annotated, Literal

from msgspec import Meta

from edge.model.value import Value
from edge.names import Short
from edge.replication_fields import MAX_UNIT_REPLICAS

REPORTED_HANDOVERS_MAX = 256
RUN_ID_LIMIT = 10**10
ATTEMPTS_LIMIT = 1000
COUNTED_RUNS_MAX = 5

HandoverState = Literal["released", "completed", "cancelled", "accepted", "failed-over", "unknown"]
"""The first three are the source's, and the next two the target's.

- ``released``: the replicas have stopped, and the target has the last sync.
- ``completed``: the source has given up its original, unchanged since that sync.
- ``cancelled``: the source has the original again.
- ``accepted``: the target has made that sync the original. This is the receipt.
- ``failed-over``: another version of the data has replaced that original.
"""


class Handover(Value, frozen=True):
    """One device's record of a planned move of replicas and their data to another device."""

    slots: Annotated[tuple[Short, ...], Meta(max_length=MAX_UNIT_REPLICAS)]
    source: Short
    target: Short
    """Like ``source``, a device ID."""
    sync: Short
    """Identifies the last sync, and thereby the handover."""
    state: HandoverState
    was_source_away: bool = False
    """For a receipt: whether the source was unreachable, and may have cancelled unnoticed."""


class RunAttempts(Value, frozen=True):
    """How often one run of a job has been started, on all devices together."""

    run: Annotated[int, Meta(ge=0, lt=RUN_ID_LIMIT)]
    """Its revision or scheduled time, as in `ReplicaStatus.ended`."""
    attempts: Annotated[int, Meta(ge=0, lt=ATTEMPTS_LIMIT)]
    is_done: bool = False


class ReleasedJob(Value, frozen=True):
    """The run attempts of a job that a drain has moved off a device."""

    slot: Short
    runs: Annotated[tuple[RunAttempts, ...], Meta(max_length=COUNTED_RUNS_MAX)]
