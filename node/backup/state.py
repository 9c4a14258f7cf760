"""What a device remembers about its backups."""

from collections.abc import Collection, Iterable
from contextlib import suppress

from msgspec import Struct
from msgspec.structs import replace

from edge.errors import StoreError
from edge.model import Workload
from edge.model.backup_status import BackupRecord
from edge.model.workloads import Backup
from edge.names import deployment_of
from edge.util.units import MIB
from node.backup import snapshots
from node.backup.failures import BackupProblem
from node.backup.snapshots import BackupSnapshot
from node.device.state_files import StateFile, StateFolder

LISTED_SNAPSHOTS_MAX = 1000
"""For each unit; enough for a month of hourly backups."""


class BackupTarget(Struct, frozen=True, kw_only=True):
    """A unit (replicas whose volumes are backed up together) that has a ``backup`` table."""

    slot: str
    """The replica whose workload has the table."""
    workload: Workload
    """That workload. The placeholders in the table are not filled in."""
    volumes: tuple[str, ...]
    """The unit's named volumes, except the excluded ones."""

    @property
    def deployment(self) -> str:
        return deployment_of(self.slot)

    @property
    def backup(self) -> Backup:
        assert self.workload.backup is not None  # noqa: S101 - an invariant
        return self.workload.backup


class BackupState(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The backup state of one unit. Times are by the wall clock."""

    volumes: tuple[str, ...] = ()
    last: BackupRecord | None = None
    expected: BackupRecord | None = None
    """The hub's record, if the unit had no data here."""
    history: str = ""
    """The history of the last upload that succeeded; "" after a restore or an empty start."""
    uploaded_at: float = 0.0
    attempted: int = 0
    """The highest counter that this device has used. It is saved before the upload."""
    branch: int = 0
    """The counter at which the device noticed that its disk had gone back in time."""
    opened_address: str = ""
    """The address at which a search for a backup has found a repository."""
    has_started_empty: bool = False
    other_history: str = ""
    """As in `BackupStatus`."""
    checked_at: float | None = None
    checks: int = 0
    """How many checks have succeeded, which selects the next part of the data."""
    damaged_at: float | None = None
    """When a restore or the full check after it last found damage, which later snapshots share."""
    pruned_at: float | None = None
    locked_at: float | None = None
    """Since when a lock has prevented pruning."""
    problem: BackupProblem | None = None
    maintenance_problem: BackupProblem | None = None


class SeenLocks(Struct, frozen=True):
    """The IDs of the locks that a repository had at a time, by the wall clock."""

    ids: frozenset[str]
    at: float


LOCKS_FILE = StateFile("backup-locks.json", dict[str, SeenLocks], on_damage="ignore")
ACCESS_FILE = StateFile("backup-access.json", dict[str, str], on_damage="ignore")
STATES_FILE = StateFile("backups.json", dict[str, BackupState], on_damage="set-aside")
LISTINGS_FILE = StateFile(
    "backup-snapshots.json", dict[str, list[BackupSnapshot]], on_damage="ignore", max_bytes=16 * MIB
)


class BackupStore:
    """Stores the backup states by replica ID. On a full disk, they are kept only in memory."""

    def __init__(self, folder: StateFolder) -> None:
        self._folder = folder
        self._states = folder.load(STATES_FILE) or {}
        self._access = folder.load(ACCESS_FILE) or {}
        """A hash of the settings and secret versions of each unit's last upload."""

    def get(self, target: BackupTarget) -> BackupState:
        return self._states.get(self._find_slot(target), BackupState())

    def update(self, target: BackupTarget, **changes: object) -> None:
        self._states[target.slot] = replace(self.get(target), volumes=target.volumes, **changes)
        with suppress(StoreError):
            self._folder.save_if_changed(STATES_FILE, self._states)

    def has_used_access(self, target: BackupTarget, access: str) -> bool:
        """Return whether the last upload used the credentials with this hash; True if unknown."""
        slot = self._find_slot(target)
        if slot not in self._access:
            self._save_access(slot, access)
        return self._access[slot] == access

    def record_access(self, target: BackupTarget, access: str) -> None:
        self._save_access(self._find_slot(target), access)

    def _save_access(self, slot: str, access: str) -> None:
        self._access = {k: v for k, v in self._access.items() if k in self._states}
        self._access[slot] = access
        with suppress(StoreError):
            self._folder.save_if_changed(ACCESS_FILE, self._access)

    def load_listing(self, target: BackupTarget) -> list[BackupSnapshot]:
        """Read a repository's saved list of snapshots, which is too large to keep in memory."""
        return (self._folder.load(LISTINGS_FILE) or {}).get(self._find_slot(target), [])

    def save_listing(self, target: BackupTarget, listed: Iterable[BackupSnapshot]) -> None:
        usable = snapshots.oldest_first(each for each in listed if each.is_complete)
        stored = self._folder.load(LISTINGS_FILE) or {}
        listings = {slot: each for slot, each in stored.items() if slot in self._states}
        listings[target.slot] = usable[-LISTED_SNAPSHOTS_MAX:]
        if listings != stored:
            with suppress(StoreError):
                self._folder.save(LISTINGS_FILE, listings)

    def record_locks(self, target: BackupTarget, seen: SeenLocks) -> float:
        """Save the restic locks that a repository has now; return when a new one was last noticed.

        A running restic replaces its lock regularly. The caller uses the returned time to recognise
        abandoned locks.
        """
        stored = self._folder.load(LOCKS_FILE) or {}
        earlier = stored.get(target.slot)
        if earlier and seen.ids <= earlier.ids:
            return earlier.at
        current = {slot: each for slot, each in stored.items() if slot in self._states}
        with suppress(StoreError):
            self._folder.save(LOCKS_FILE, current | {target.slot: seen})
        return seen.at

    def keep_deployments(self, deployments: Collection[str]) -> None:
        self._states = {k: v for k, v in self._states.items() if deployment_of(k) in deployments}

    def _find_slot(self, target: BackupTarget) -> str:
        """Return the replica ID under which a unit's newest backup state is stored.

        The state is also looked up by its volumes, because renames change replica IDs.
        """
        related = [
            (state.attempted, slot == target.slot, slot)
            for slot, state in self._states.items()
            if deployment_of(slot) == target.deployment
            and (slot == target.slot or not {*state.volumes}.isdisjoint(target.volumes))
        ]
        return max(related)[-1] if related else target.slot
