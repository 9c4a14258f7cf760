"""Writes and reads the list of current copies that the voters of ``strict`` replicas keep.

After a site-wide power cut, every copy looks old by the clock, although nothing was written
meanwhile. The list shows which copies were current when the replicas last ran.
"""

from math import inf

from msgspec import Struct, field

from edge.model.replication import Replicate
from node.lease.copy_notes import CopyList, CurrentCopy
from node.replication.model.inputs import UnitInput
from node.replication.model.models import Snapshot
from node.replication.model.notices import device_hash
from node.replication.rules.standbys import StandbySchedule

STEP_MARGIN = 5.0
"""The most seconds until the primary's next step; a copy leaves the list that much earlier."""
RANK_REFRESH_FRACTION = 0.5
"""The fraction of ``max_lag`` between updates of `min_rank`; each costs every voter a write."""


class CopyListWriter(Struct):
    """Builds a primary's list of current copies for the voters, changing it only rarely."""

    _listed: dict[str, tuple[CurrentCopy, float]] = field(default_factory=dict)
    """Standby → its entry, and when that entry was made."""
    _synced_at: dict[str, float] = field(default_factory=dict)
    """Standby → when its copy was current. Unlike the schedule, this has former standbys too."""

    def update(self, inputs: UnitInput, schedule: StandbySchedule, settings: Replicate) -> CopyList:
        now = inputs.now
        states = schedule.states.items()
        self._synced_at |= {k: v.taken_at for k, v in states if v.taken_at is not None}
        oldest = now + STEP_MARGIN - settings.max_lag
        newest = max(self._synced_at.values(), default=schedule.since)
        recent = sorted(self._synced_at, key=self._synced_at.__getitem__)[-settings.copies :]
        self._synced_at = {each: self._synced_at[each] for each in recent}
        current = sorted(each for each in recent if self._synced_at[each] >= oldest)
        max_age = RANK_REFRESH_FRACTION * settings.max_lag
        self._listed = {e: entry for e in current if (entry := self._entry(inputs, e, max_age))}
        entries = tuple(entry for entry, _ in self._listed.values())
        return CopyList(settings.max_lag, entries, is_behind=now - newest > settings.max_lag)

    def _entry(
        self, inputs: UnitInput, device: str, max_age: float
    ) -> tuple[CurrentCopy, float] | None:
        entry = self._listed.get(device)
        notice = inputs.notice_of(device)
        is_due = entry is None or inputs.now >= entry[1] + max_age
        if is_due and notice and notice.role == "copy":
            return CurrentCopy(device_hash(device), notice.rank), inputs.now
        return entry


def corrected_lag(
    inputs: UnitInput, copy: Snapshot | None, lag: float, *, is_measured: bool
) -> float:
    """Return how many seconds of writes a copy may lack, corrected with what the voters know.

    ``lag`` is the estimate from the copy's age. The voters' list of current copies changes it in
    two cases:

    * The copy is on the list. It then lacks at most ``max_lag`` seconds, however old it is.
    * The list says that all copies were behind, yet ``lag`` is within ``max_lag``. The wall clock
      must be wrong, so the result is infinite. This does not apply with ``is_measured``, which
      means that this daemon has timed the last sync itself.
    """
    recorded = inputs.recorded_copies
    if recorded is None or copy is None or copy.is_damaged:
        return lag
    me = device_hash(inputs.me)
    if any(each.device == me and each.min_rank <= copy.rank for each in recorded.current):
        return min(lag, recorded.max_lag)
    is_refuted = recorded.is_behind and lag <= recorded.max_lag and not is_measured
    return inf if is_refuted else lag
