"""Stores the failover state: replica owners on disk, and lease votes on a tmpfs.

Replica owners survive a reboot. Lease votes survive only a daemon restart, so after a reboot this
device abstains from voting until its earlier votes have expired.
"""

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

import msgspec

from edge import decoding, files
from edge.errors import StoreError
from edge.units import MIB
from node.device import checksum
from node.failover import owners
from node.failover.owners import SavedFailoverState
from node.lease.protocol import LeaseVote

STATE_FILE = "failover.json"
LEASE_VOTES_FILE = "promises.json"
DOWNTIME_FILE = "downtime.json"
DOWNTIME_TIMERS_FILE = "downtime-timers.json"
REPLICATION_FILE = "replication.json"
HISTORY_FILE = "replication-history.json"
LEASE_VOTES_MAX_BYTES = MIB  # bytes


class FailoverStore:
    """Reads and writes the failover state files, skipping unchanged writes."""

    def __init__(self, disk: Path, run: Path) -> None:
        """Store replica owners in the folder ``disk``, and lease votes in the folder ``run``."""
        self._disk = disk
        self._run = run
        self._saved = b""
        self._promises: Mapping[str, LeaseVote] = {}

    def read(self) -> SavedFailoverState:
        """Return the saved failover state, or an empty one if there is none yet.

        Raises `StoreError` or `WireError` if the file is damaged.
        """
        content = self._load()
        return owners.decode(content) if content else SavedFailoverState()

    def write(self, saved: SavedFailoverState) -> None:
        """Save the failover state durably; raise `StoreError` if the write fails."""
        content = owners.encode(saved)
        if content != self._saved:
            self._store(content)
            self._saved = content

    def read_lease_votes(self) -> Mapping[str, LeaseVote] | None:
        """Return this device's lease votes since boot, or None if they are unknown."""
        try:
            content = (self._run / LEASE_VOTES_FILE).read_bytes()[:LEASE_VOTES_MAX_BYTES]
            entries = msgspec.json.decode(content, type=dict[str, tuple[str, int, float, int]])
        except (OSError, *decoding.DECODE_ERRORS):
            return None
        return {
            slot: LeaseVote(device=device, term=term, until=until, round=number)
            for slot, (device, term, until, number) in entries.items()
        }

    def write_lease_votes(self, promises: Mapping[str, LeaseVote]) -> None:
        """Save this device's lease votes; raise `StoreError` if the write fails.

        No file is written until there is a vote. A daemon that finds no file at start abstains from
        voting.
        """
        if promises == self._promises:
            return
        try:
            self._store_promises(promises)
        except StoreError as error:
            raise StoreError(f"cannot save this device's lease votes: {error}") from error
        self._promises = dict(promises)

    def read_downtime(self) -> tuple[bytes, bytes]:
        """Return the saved downtime notices and their timers; b"" for a missing file."""
        with suppress(StoreError):
            notices = self.read_state_file(DOWNTIME_FILE, at_most=MIB)
            return notices, self.read_run_file(DOWNTIME_TIMERS_FILE, at_most=MIB)
        return b"", b""

    def write_downtime(self, notices: bytes, timers: bytes) -> None:
        """Save the downtime notices, or remove them if b""; raise `StoreError` on failure."""
        self.write_run_file(DOWNTIME_TIMERS_FILE, timers)
        self.write_state_file(DOWNTIME_FILE, notices)

    def has_replication(self) -> bool:
        """Return whether the device has a role for any data, or may have restore points."""
        return self.has_state_file(REPLICATION_FILE) or self.has_state_file(HISTORY_FILE)

    def read_replication(self) -> bytes:
        """Return the saved data roles, or b""; raise `StoreError` if the file is damaged."""
        return self.read_state_file(REPLICATION_FILE, at_most=16 * MIB)

    def write_replication(self, content: bytes) -> None:
        """Save the data roles durably, or remove them if b""; raise `StoreError` on failure."""
        self.write_state_file(REPLICATION_FILE, content)

    def has_state_file(self, name: str) -> bool:
        return (self._disk / name).exists()

    def read_state_file(self, name: str, *, at_most: int) -> bytes:
        """Return a durable file, or b"" if it is missing; raise `StoreError` if it is damaged."""
        return checksum.read_and_verify(self._disk / name, at_most=at_most) or b""

    def write_state_file(self, name: str, content: bytes) -> None:
        """Write a file durably, or remove it if b""; raise `StoreError` on failure."""
        if content:
            checksum.write(self._disk / name, content)
        else:
            files.remove(self._disk / name)

    def read_run_file(self, name: str, *, at_most: int) -> bytes:
        """Return a file written since the last boot, or b""; raise `StoreError` on failure."""
        return files.read(self._run / name, at_most=at_most) or b""

    def write_run_file(self, name: str, content: bytes) -> None:
        """Write a file that lasts until the next boot; raise `StoreError` on failure."""
        files.write_without_fsync(f"{self._run}/{name}", content)

    def _load(self) -> bytes | None:
        return checksum.read_and_verify(self._disk / STATE_FILE, at_most=owners.MAX_STATE_BYTES)

    def _store(self, content: bytes) -> None:
        checksum.write(self._disk / STATE_FILE, content)

    def _store_promises(self, promises: Mapping[str, LeaseVote]) -> None:
        entries = {slot: (p.device, p.term, p.until, p.round) for slot, p in promises.items()}
        files.write_without_fsync(f"{self._run}/{LEASE_VOTES_FILE}", msgspec.json.encode(entries))
