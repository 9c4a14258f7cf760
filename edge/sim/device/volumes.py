"""The data of a simulated device, and the checks that no data is lost.

The data of a replication unit is one list of rows for all its volumes, each a unique number.
"""

from collections import defaultdict
from dataclasses import dataclass, field

from edge.sim.event_loop import SimEventLoop
from node.replication.models import Snapshot, Unit

Rows = tuple[int, ...]


@dataclass(slots=True, kw_only=True)
class SimVolumes:
    """One device's volume, its copy and its diverged volumes. They survive a power cut."""

    volume: Rows | None = None
    copy: Rows | None = None
    snapshot: Snapshot | None = None
    """What the copy contains; None while it is not complete."""
    taken_at: float = 0.0
    """When the copy's rows were current, in simulated time."""
    diverged: list[Rows] = field(default_factory=list)

    @property
    def versions(self) -> list[Rows]:
        return [each for each in (self.volume, self.copy, *self.diverged) if each is not None]


@dataclass(slots=True, kw_only=True)
class DataMonitor:
    """Writes one unit's rows, and checks the invariants of `node.replication.machine`."""

    kernel: SimEventLoop
    unit: Unit
    writers: frozenset[str] = frozenset()
    """The unit's replicas that mount one of its volumes."""
    devices: dict[str, SimVolumes] = field(default_factory=lambda: defaultdict(SimVolumes))
    written_at: list[float] = field(default_factory=list)
    """When each row was written."""
    has_copy: bool = False
    """Whether any sync has been committed."""
    violations: list[str] = field(default_factory=list)

    def write(self, node: str) -> None:
        """Append a row for a running container, which creates the volume if there is none."""
        device = self.devices[node]
        if device.volume is None and self.has_copy:
            self._report(node, "the replica started without its data")
        device.volume = (*(device.volume or ()), len(self.written_at))
        self.written_at.append(self.kernel.now)

    def commit(self, node: str, snapshot: Snapshot, rows: Rows, taken_at: float) -> None:
        """Replace a device's copy."""
        device = self.devices[node]
        if device.copy is not None and rows[: len(device.copy)] != device.copy:
            self._report(node, "a copy was overwritten by data that does not descend from it")
        device.copy, device.snapshot, device.taken_at = rows, snapshot, taken_at
        self.has_copy = True

    def find_lost_rows(self) -> list[str]:
        """Report the rows that are on no disk any more."""
        kept = {row for each in self.devices.values() for rows in each.versions for row in rows}
        lost = len(self.written_at) - len(kept)
        return [f"{lost} rows are on no device at the end"] if lost else []

    def _report(self, node: str, text: str) -> None:
        self.violations.append(f"{node} at {self.kernel.now:.3f} s: {text}")
