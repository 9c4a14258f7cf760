"""A simulated disk, on which only fsynced writes are sure to survive a power loss.

`SimDisk` stores the device's documents like the real store, and verifies them again at
every start. Other files are written with `write_unsynced` and are durable only after
`SimDisk.fsync`. A power loss before that keeps or loses each one at random, so the
daemon must not have acted on it yet.
"""

import errno
import os
from collections import deque
from collections.abc import Callable, Iterable
from copy import deepcopy
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from edge import model
from edge.documents import Deployment, Document, Tombstone, Trust, kinds
from edge.errors import StoreError
from edge.tools.sim.device.sickness import SimSickness
from edge.trust import Accepted, Head, Known, Ledger, judge
from node.device.event import Event
from node.device.journal import MAX_EVENTS, Journal
from node.device.kept_revisions import revisions_to_keep
from node.device.state_files import StateFolder
from node.device.store import (
    StateStore,
    obsolete_secrets,
)
from node.failover.state_store import STATE_FILE

FAKE_PATH = Path("/dev/null/simulated")
"""A path at which nothing can be created, should real I/O ever be attempted."""


@dataclass(slots=True, kw_only=True)
class DiskContent:
    """A snapshot of everything on a simulated disk."""

    envelopes: dict[str, tuple[Document, bytes]] = field(default_factory=dict)
    """The signed documents on the disk, both parsed and as raw bytes, by file name."""
    heads: dict[str, Head] = field(default_factory=dict)
    floor: float = 0.0
    boots: int = 0
    files: dict[str, bytes] = field(default_factory=dict)
    """The content of all other files that have been synced to the disk, by name."""


class SimFolder(StateFolder):
    """A state folder in memory, in which an empty file counts as missing."""

    def __init__(
        self, read: Callable[[str], bytes | None], write: Callable[[str, bytes], None]
    ) -> None:
        super().__init__(FAKE_PATH)
        self._read_file = read
        self._write_file = write

    def exists(self, name: str) -> bool:
        return bool(self._read_file(name))

    def set_aside(self, path: Path) -> None:
        self.damaged.append(path.name)

    def _read(self, name: str, max_bytes: int) -> bytes:
        return (self._read_file(name) or b"")[:max_bytes]

    def _write(self, name: str, content: bytes) -> None:
        self._write_file(name, content)

    def _remove(self, name: str) -> None:
        self._write_file(name, b"")


class SimDisk(StateStore):
    """The device's document store, implemented in memory."""

    def __init__(self, rng: Random, sickness: SimSickness | None = None) -> None:
        super().__init__(FAKE_PATH)
        self.sickness = sickness
        self.has_hung_write = False
        """Whether a write has reached the disk while it hangs. The writer must then wait."""
        self.state = SimFolder(self.read_file, self._write_state_file)
        self.rng = rng
        self.content = DiskContent()
        self.is_full = False
        self.has_only_root_blocks = False
        """Whether the disk is full for workloads, while the daemon can still write."""
        self.unsynced: dict[str, bytes] = {}
        """Files that were written but are not durable yet."""

    def snapshot(self) -> DiskContent:
        """Return a copy of the contents, to be restored later as an old backup."""
        return deepcopy(self.content)

    def restore(self, old: DiskContent) -> None:
        """Restore the disk from a snapshot, but keep the device's boot counter.

        The hub would otherwise see the same boot number twice, and raise an alert that only an
        operator can clear.
        """
        boots = self.content.boots
        self.content = deepcopy(old)
        self.content.boots = boots

    def write_unsynced(self, name: str, data: bytes) -> None:
        """Write a file without fsync. Raises `StoreError` if the disk is full."""
        self._require_space()
        self.unsynced[name] = data

    def write_synced(self, name: str, data: bytes) -> None:
        """Write a file durably. Raises `StoreError` if the disk is full."""
        self._require_space()
        self.content.files[name] = data

    def fsync(self) -> None:
        """Make all written files durable."""
        self.content.files.update(self.unsynced)
        self.unsynced.clear()

    def simulate_power_loss(self) -> None:
        """Keep or lose each unsynced file at random."""
        for name, data in sorted(self.unsynced.items()):
            if self.rng.random() < 0.5:  # noqa: PLR2004 - as likely as not
                self.content.files[name] = data
        self.unsynced.clear()

    def begin_write(self) -> None:
        """Raise `StoreError` if the disk is read-only, and set `has_hung_write` if it hangs."""
        if self.sickness is None or self.sickness.can_write:
            return
        self.sickness.record_failure()
        if self.sickness.is_read_only:
            error = OSError(errno.EROFS, os.strerror(errno.EROFS))
            raise StoreError(f"cannot write: {error.strerror}") from error
        self.has_hung_write = True

    def read_file(self, name: str) -> bytes:
        """Return a durable file's content, or b"" if it does not exist."""
        return self.content.files.get(name, b"")

    def load(self, ledger: Ledger) -> None:
        """Verify all stored documents, and add the valid ones to the device's in-memory state."""
        self.state = SimFolder(self.read_file, self._write_state_file)
        self.repaired = []
        self.missing = set()
        self.new_secrets = set()
        stored = self.content.envelopes
        for name in sorted(stored, key=lambda each: (_rank(stored[each][0]), each)):
            verdict = judge(stored[name][1], ledger, None)
            if isinstance(verdict, Accepted):
                ledger.record(verdict)
        ledger.floor = max(ledger.floor, self.content.floor)
        for stream, head in self.content.heads.items():
            held = ledger.head(stream)
            if held is None or held.counter < head.counter:
                ledger.heads[stream] = head
                self.missing.add(stream)

    def remove_temp_files(self) -> None:
        """Do nothing: a simulated disk has no temporary files."""

    def save_documents(self, verdicts: Iterable[Accepted | Known], ledger: Ledger) -> None:
        """Store newly verified documents and their version counters atomically."""
        written = [verdict for verdict in verdicts if self._is_wanted(verdict)]
        if not written:
            return
        self._require_space()
        for verdict in written:
            self._track_new_secret(verdict.document)
            name = _name(verdict.document)
            self.content.envelopes[name] = (verdict.document, verdict.envelope)
            if verdict.document.stream in self.missing:
                ledger.record(verdict)
                self.missing.discard(verdict.document.stream)
        self.content.heads = dict(ledger.heads)
        self.content.floor = ledger.floor

    def document(self, stream: str) -> Document | None:
        """Return the stored signed document with this name, or None."""
        entry = self.content.envelopes.get(stream)
        return entry[0] if entry else None

    def envelopes(self, stream: str) -> tuple[bytes, ...]:
        """Return a document's stored revisions in their signed form, oldest first."""
        entries = [e for e in self.content.envelopes.values() if e[0].stream == stream]
        return tuple(data for _, data in sorted(entries, key=lambda e: e[0].counter))

    def deployment(self, name: str, version: int) -> Deployment | None:
        """Return a revision of a deployment, if it is still stored."""
        document = self.document(f"deployment/{name}.{version}")
        return document if isinstance(document, Deployment) else None

    def prune(
        self,
        ledger: Ledger,
        places: Iterable[model.ReplicaPlace],
        kept: Iterable[tuple[str, int]] = (),
    ) -> None:
        """Remove the deployment revisions and encrypted secrets that are not needed."""
        if self.sickness and not self.sickness.can_write:
            return
        running = tuple(places)
        required = revisions_to_keep(ledger, running).union(kept)
        stored = self.content.envelopes
        for name, (document, _) in list(stored.items()):
            if not isinstance(document, Deployment):
                continue
            is_unknown = document.stream in self.missing
            if not is_unknown and (document.name, document.version) not in required:
                del stored[name]
        for stream in obsolete_secrets(ledger, self.missing | self.new_secrets, running):
            stored.pop(stream, None)
            self.missing.add(stream)
            ledger.forget_secret(stream)

    def list_files(self, folder: str) -> set[str]:
        return {each for each in self.content.files if each.startswith(f"{folder}/")}

    def remove_file(self, name: str) -> None:
        self.begin_write()
        self.content.files.pop(name, None)

    def has_free_space(self) -> bool:
        """Return whether a write would succeed: the disk is neither full nor read-only."""
        try:
            self._require_space()
        except StoreError:
            return False
        return True

    def next_boot_number(self, behind: int = 0) -> int:
        """Increment the boot counter and return it. Like the real one, it works on a full disk."""
        self.begin_write()
        self.content.boots = max(self.content.boots, behind) + 1
        return self.content.boots

    def _write_state_file(self, name: str, content: bytes) -> None:
        if name == STATE_FILE.name:  # a power cut may interrupt the failover step
            self.write_unsynced(name, content)
        elif not content:  # a removal needs no space
            self.remove_file(name)
        else:
            self.write_synced(name, content)

    def _require_space(self) -> None:
        if self.is_full:
            raise StoreError("cannot write: no space left on device")
        self.begin_write()


class SimJournal(Journal):
    """An in-memory event log that passes each event to ``on_event``."""

    def __init__(
        self, on_event: Callable[[Event], None], write: Callable[[], None] = lambda: None
    ) -> None:
        """Create the log. ``write`` simulates its file, and may raise `StoreError`."""
        super().__init__(path=FAKE_PATH, events=deque(maxlen=MAX_EVENTS))
        self.on_event = on_event
        self._write = write

    def save_last_sent_sequence(self) -> None:
        """Do nothing: the simulated log does not store which events were sent."""

    def sync(self) -> bool:
        return True

    def _append(self, event: Event) -> None:
        self.on_event(event)
        self._write()


def _name(document: Document) -> str:
    if isinstance(document, Trust | Deployment | Tombstone):
        return f"{document.stream}.{document.version}"
    return document.stream


def _rank(document: Document) -> tuple[int, tuple[int, ...]]:
    return kinds.verification_order_index(document.stream), document.counter
