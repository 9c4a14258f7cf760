"""What a device knows of the runs of one job: it survives power cuts.

A run is on disk before its process starts, so its attempts can be counted whatever
happens afterwards.
"""

from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from edge.errors import WireError
from edge.names import Counter, Seconds, Short, Text

RunState = Literal["due", "running", "done", "failed", "interrupted"]
OPEN = frozenset({"due", "running"})
KEPT = 20
"""Runs of each job."""
NUMBER_DIGITS = 12
"""Of the number of a message."""
RECORD_MAX = 256 * 1024
"""Bytes; a record has about 4 KiB."""


class Past(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True,
    forbid_unknown_fields=True,
):  # fmt: skip
    """One run, from the moment that it is due."""

    name: Short
    """``night/backup@2026-12-18T02:00Z``, the same in every attempt."""
    version: Counter
    """In which its last attempt began."""
    state: RunState = "due"
    due_at: Seconds = 0.0
    """The moment of its schedule, in seconds since the epoch; 0 for other causes."""
    letter: Counter = 0
    """The number of the message that it is for, 0 for none."""
    attempts: Counter = 0
    """Starts, each written down before it."""
    began_at: Seconds = 0.0
    """Seconds since the epoch, by the device's clock, of the last start."""
    ended_at: Seconds = 0.0
    since: Seconds = 0.0
    """Seconds since boot of the last change; it means nothing after another boot."""
    took: Seconds = 0.0
    """Seconds that its last attempt ran."""
    code: Annotated[int, Meta(ge=-1, le=255)] = -1
    """With which it ended last, -1 where nobody knows."""
    reason: Text = ""
    """Why its last attempt failed, or is to be stopped."""

    @property
    def is_open(self) -> bool:
        """Return whether it runs, or is to be started (again)."""
        return self.state in OPEN


class JobRecord(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True,
    forbid_unknown_fields=True,
):  # fmt: skip
    """The last runs of one job, oldest first; at most the last one is open."""

    runs: Annotated[tuple[Past, ...], Meta(max_length=KEPT)] = ()
    handled: Seconds = 0.0
    """The newest moment of its schedule that was dealt with, since the epoch."""
    ended: Counter = 0
    """Its newest run that is over, as in `edge.model.ReplicaStatus`."""
    done_at: Seconds = 0.0
    """When a run last ended with 0 here, however many failed since."""

    @property
    def open(self) -> Past | None:
        """Return the run that is not over, None if all are."""
        last = self.runs[-1] if self.runs else None
        return last if last is not None and last.is_open else None

    def knows(self, name: str) -> bool:
        """Return whether there is a run of this name."""
        return any(each.name == name for each in self.runs)

    def having(self, run: Past) -> "JobRecord":
        """Return the record with this run instead of the one of its name, or added."""
        others = [each for each in self.runs if each.name != run.name]
        return msgspec.structs.replace(self, runs=(*others, run)[-KEPT:])


def encode(record: JobRecord) -> bytes:
    """Return the one spelling of what is kept."""
    return msgspec.json.encode(record, order="deterministic")


def decode(content: bytes) -> JobRecord:
    """Return what was kept; raise `WireError` if it is damaged."""
    try:
        return msgspec.json.decode(content, type=JobRecord)
    except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
        raise WireError(f"cannot read the runs of a job: {error}") from error
