"""Tutti's snapshots in a restic repository, and the tags that describe them."""

from collections.abc import Collection, Iterable
from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from edge.model.backup_status import VolumeNames
from edge.names import Counter, Short

TAG_PREFIX = "tutti."
VOLUME_SEPARATOR = "+"  # restic splits tags at commas
BRANCH_SEPARATOR = "."
SHORT_ID_LENGTH = 8  # as restic prints it
SNAPSHOT_COUNTER_MAX = 2**48
"""Far below the limit of a report's numbers, so that the next counter can always be reported."""


class SnapshotTags(Struct, frozen=True, kw_only=True):
    """The tags of a snapshot. Repositories store the field names, so those must not change."""

    source: Short
    """The fleet, the deployment, and the site or device whose data this is."""
    history: Short
    """Changes at an empty start, a restore or a fork."""
    counter: Annotated[int, Meta(ge=0, le=SNAPSHOT_COUNTER_MAX)]
    """Orders the snapshots, because clocks may be wrong."""
    device: Short = ""
    volumes: VolumeNames = ()
    revision: Counter = 0
    files: Counter = 0
    """How many files restic should have saved. It does not mark a partial snapshot itself."""
    size: Counter = 0
    """The disk space of the files, in bytes."""
    empty: bool = False
    """Whether the volumes have no files."""

    @property
    def base_history(self) -> str:
        """Return the history ID without the branch suffix that a restored disk image adds."""
        return self.history.partition(BRANCH_SEPARATOR)[0]


class BackupSnapshot(Struct, frozen=True, kw_only=True):
    """A restic snapshot that Tutti has made."""

    id: str
    taken_at: float
    host: str
    """The name by which `restic forget` groups snapshots."""
    tags: SnapshotTags
    is_complete: bool = True

    @property
    def short_id(self) -> str:
        return self.id[:SHORT_ID_LENGTH]

    @property
    def has_data(self) -> bool:
        return self.is_complete and not self.tags.empty

    def has_any_volume(self, volumes: Collection[str]) -> bool:
        """Return whether the snapshot contains any of ``volumes``.

        The result is also True if ``volumes`` is empty, or if the snapshot's tags list no volumes.
        """
        own = self.tags.volumes
        return not (own and volumes) or any(each in volumes for each in own)


class RepositoryListing(Struct, frozen=True, kw_only=True):
    """A repository's ID and snapshots."""

    id: str
    snapshots: tuple[BackupSnapshot, ...] = ()
    """Those without Tutti's tags are left out, and never touched."""
    damaged: tuple[str, ...] = ()
    """The IDs of the snapshot files that restic cannot read."""

    def from_source(self, source: str) -> list[BackupSnapshot]:
        """Return the snapshots of one source (a deployment at a site or device), oldest first."""
        return oldest_first(each for each in self.snapshots if each.tags.source == source)

    def other_source(self, source: str) -> str:
        """Return the tag of another deployment or site that uses this repository, or ""."""
        return min({each.tags.source for each in self.snapshots} - {source}, default="")


def oldest_first(snapshots: Iterable[BackupSnapshot]) -> list[BackupSnapshot]:
    return sorted(snapshots, key=lambda each: (each.tags.counter, each.taken_at, each.id))


def encode_tags(tags: SnapshotTags) -> list[str]:
    fields = msgspec.structs.asdict(tags)
    fields["volumes"] = VOLUME_SEPARATOR.join(tags.volumes)
    fields["empty"] = int(tags.empty)
    return [f"{TAG_PREFIX}{key}={value}" for key, value in fields.items()]


def decode_tags(words: Iterable[str]) -> SnapshotTags | None:
    """Parse a snapshot's tags; return None if Tutti did not make the snapshot."""
    own = (each.removeprefix(TAG_PREFIX) for each in words if each.startswith(TAG_PREFIX))
    fields = {key: value for key, _, value in (each.partition("=") for each in own)}
    volumes = [each for each in fields.get("volumes", "").split(VOLUME_SEPARATOR) if each]
    try:
        return msgspec.convert({**fields, "volumes": volumes}, SnapshotTags, strict=False)
    except msgspec.ValidationError:
        return None
