"""The volumes, copies and restore points of a simulated device. They survive a power cut.

The role changes follow `node.replication.role_changes`, but each is atomic.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import count

from edge.model import VolumeStatus
from edge.placement import data_moves
from node.containers.stored_volumes import StoredVolume
from node.replication.models import Snapshot, Unit


@dataclass(frozen=True, slots=True)
class SimFiles:
    """The content of one version of a volume."""

    rows: tuple[int, ...] = ()
    """The readable writes. Each has a number that is unique in the simulation."""
    is_corrupt: bool = False
    """Whether the workload crashes on these files. The driver must not look at this."""

    @property
    def is_empty(self) -> bool:
        return not self.rows and not self.is_corrupt


@dataclass(slots=True, kw_only=True)
class SimVolume:
    """A Podman volume."""

    identity: str
    """Changes if the volume is deleted and recreated, but not if the disk is restored."""
    files: SimFiles = SimFiles()


@dataclass(slots=True, kw_only=True)
class SimCopy:
    """A copy or a restore point of a unit's volumes."""

    files: dict[str, SimFiles] = field(default_factory=dict)
    """The content of each volume, by its name."""
    snapshot: Snapshot | None = None
    """What the copy contains; None while it is not complete."""
    taken_at: float = 0.0
    """When the rows were current, in simulated time."""


@dataclass(slots=True, kw_only=True)
class SimStorage:
    """Podman's volume folder. ``now`` arguments give new volumes their identity."""

    volumes: dict[tuple[str, str], SimVolume] = field(default_factory=dict)
    """By deployment and volume name. Diverged volumes are among them."""
    copies: dict[str, SimCopy] = field(default_factory=dict)
    """By folder name, which is a `Unit.key`."""
    points: dict[str, SimCopy] = field(default_factory=dict)
    """Restore points by ID. Drop one that exceeds its bounds in `DataOracle.allow_loss`."""
    inventory: tuple[VolumeStatus, ...] = ()
    """The volumes as last reported, with the replica that used each."""

    def copied_files(self) -> Iterator[SimFiles]:
        """Yield the content of all copies and restore points."""
        for copy in (*self.copies.values(), *self.points.values()):
            yield from copy.files.values()

    def all_rows(self) -> set[int]:
        """Return the rows of which the device has an instance."""
        versions = (*(each.files for each in self.volumes.values()), *self.copied_files())
        return set[int]().union(*(each.rows for each in versions))

    def listing(self) -> list[StoredVolume]:
        return [StoredVolume(*each) for each in sorted(self.volumes)]

    def find_volumes(self, deployment: str, names: Iterable[str]) -> dict[str, SimVolume]:
        """Return those of a deployment's volumes that exist, by name."""
        keys = ((deployment, name) for name in sorted(names))
        return {key[1]: self.volumes[key] for key in keys if key in self.volumes}

    def ensure_volume(self, deployment: str, name: str, now: float) -> SimVolume:
        """Return a volume, after creating it if it is missing."""
        return self.volumes.setdefault((deployment, name), SimVolume(identity=f"{name} {now}"))

    def promote(self, unit: Unit, snapshot: Snapshot, now: float) -> None:
        """Turn the copy into volumes. Volumes that are in the way are kept as diverged."""
        copy = self.copies.pop(unit.key, SimCopy())
        names = {each.name for each in snapshot.volumes}
        staged = names & copy.files.keys()
        self.diverge_volumes(unit.deployment, staged | (set(unit.volumes) - names), now)
        for name in sorted(staged):
            self.ensure_volume(unit.deployment, name, now).files = copy.files[name]

    def demote(self, unit: Unit, snapshot: Snapshot | None, now: float) -> None:
        """Turn the volumes into a copy of ``snapshot``, or with None into diverged volumes."""
        if snapshot is None:
            self.diverge_volumes(unit.deployment, unit.volumes, now)
            self.copies.pop(unit.key, None)
            return
        files = self.copies.get(unit.key, SimCopy()).files
        names = {each.name for each in snapshot.volumes}
        for name, volume in self.find_volumes(unit.deployment, names & set(unit.volumes)).items():
            if name not in files or not volume.files.is_empty:
                files[name] = volume.files
            del self.volumes[unit.deployment, name]
        is_whole = names <= files.keys()
        self.copies[unit.key] = SimCopy(files=files, snapshot=snapshot if is_whole else None)

    def discard(self, unit: Unit, snapshot: Snapshot) -> None:
        """Delete the data that a move has left here."""
        self.copies.pop(unit.key, None)
        for name in {each.name for each in snapshot.volumes} & set(unit.volumes):
            self.volumes.pop((unit.deployment, name), None)

    def diverge_copy(self, unit: Unit, snapshot: Snapshot, now: float) -> None:
        """Turn the copy into diverged volumes."""
        files = self.copies.pop(unit.key, SimCopy()).files
        for spec in snapshot.volumes:
            self.set_aside(unit.deployment, spec.name, files.get(spec.name, SimFiles()), now)

    def diverge_volumes(self, deployment: str, names: Iterable[str], now: float) -> None:
        """Turn volumes into diverged volumes."""
        for name, volume in self.find_volumes(deployment, names).items():
            self.set_aside(deployment, name, volume.files, now)
            del self.volumes[deployment, name]

    def set_aside(self, deployment: str, volume: str, files: SimFiles, now: float) -> None:
        """Keep files in a new diverged volume, unless there are none."""
        if not files.is_empty:
            names = (data_moves.diverged_volume_name(volume, number) for number in count(1))
            unused = next(name for name in names if (deployment, name) not in self.volumes)
            self.ensure_volume(deployment, unused, now).files = files
