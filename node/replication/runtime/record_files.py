"""Stores the units' records in three files, so that a device can be downgraded and upgraded again.

* `RECORDS_FILE`, which release 0.3.0 reads, has the records without their `History`. It decides
  which records exist.
* `HISTORY_FILE`, which 0.4.0 added, has the full records. It is written first, with both the old
  and the new records, so that it matches after a power cut between the two writes. A history is
  used only if the rest of its record still matches, because 0.3.0 may have changed the record.
* `FORKS_FILE` has each record's `Divergence`. An entry is used only in the epoch in which it was
  written. Release 0.4.0 does not update this file, but it begins a new epoch when it starts.
"""

from collections.abc import Collection

import msgspec
from msgspec.structs import replace

from edge.errors import StoreError
from edge.util.units import MIB
from node.device.state_files import StateFile
from node.failover.state_store import HISTORY_FILE_NAME, REPLICATION_FILE_NAME, FailoverStore
from node.replication.model.records import NO_HISTORY, UNKNOWN_DIVERGENCE, Divergence, UnitRecord
from node.replication.rules.handover_log import HandoverLog
from node.replication.rules.outlived import BootMemory
from node.replication.rules.tails import TailLog
from node.replication.triggers import HANDOVERS_FILE_NAME

RECORDS_FILE = StateFile(
    REPLICATION_FILE_NAME, list[UnitRecord], on_damage="raise", max_bytes=16 * MIB, is_split=True
)
HISTORY_FILE = StateFile(HISTORY_FILE_NAME, list[UnitRecord], on_damage="raise", max_bytes=64 * MIB)
FORKS_FILE = StateFile(
    "replication-forks.json", dict[str, Divergence], on_damage="ignore", order="deterministic"
)
TAILS_FILE = StateFile("replication-tails.json", TailLog, on_damage="ignore")
HANDOVERS_FILE = StateFile(HANDOVERS_FILE_NAME, HandoverLog, on_damage="ignore")
BOOT_FILE = StateFile(
    "replication-boot.json", BootMemory, on_damage="ignore", order="deterministic"
)
"""It is on the tmpfs."""


def read_records(store: FailoverStore) -> list[UnitRecord]:
    """Return the records without their histories; raise `StoreError` if they are damaged."""
    return store.disk.load(RECORDS_FILE) or []


def with_histories(store: FailoverStore, records: Collection[UnitRecord]) -> list[UnitRecord]:
    """Add the stored histories to records; raise `StoreError` if they are damaged."""
    full = store.disk.load(HISTORY_FILE) or []
    by_content = {msgspec.json.encode(_without_history(each)): each for each in full}
    joined = (by_content.get(msgspec.json.encode(each), each) for each in records)
    known = store.disk.load(FORKS_FILE) or {}
    return [_with_divergence(e, known.get(_divergence_key(e), UNKNOWN_DIVERGENCE)) for e in joined]


def write_records(
    store: FailoverStore, old: Collection[UnitRecord], new: Collection[UnitRecord]
) -> None:
    """Replace the records durably; raise `StoreError` on failure."""
    replaced = [each for each in old if each not in new]
    both = [*replaced, *new]
    _write_divergences(store, both)
    store.disk.save(HISTORY_FILE, [_with_divergence(e, UNKNOWN_DIVERGENCE) for e in both] or None)
    plain = [*map(_without_history, new)]
    if not is_stored(store, plain):
        store.disk.save(RECORDS_FILE, plain or None)


def is_stored(store: FailoverStore, records: Collection[UnitRecord]) -> bool:
    """Return whether the disk has these roles. A write may fail after its rename."""
    try:
        return read_records(store) == [*map(_without_history, records)]
    except StoreError:
        return False


def _write_divergences(store: FailoverStore, records: Collection[UnitRecord]) -> None:
    by_key = {_divergence_key(each): each.history.divergence for each in records}
    known = {key: each for key, each in by_key.items() if each != UNKNOWN_DIVERGENCE}
    try:
        if known or store.disk.exists(FORKS_FILE.name):
            store.disk.save_if_changed(FORKS_FILE, known)
    except StoreError:
        store.disk.save(FORKS_FILE, None)  # an outdated file could make a fork look like a tail
        raise


def _divergence_key(record: UnitRecord) -> str:
    return f"{record.unit.key} {record.role} {record.lineage.epoch} {record.history.cause.group}"


def _with_divergence(record: UnitRecord, divergence: Divergence) -> UnitRecord:
    return record.with_history(replace(record.history, divergence=divergence))


def _without_history(record: UnitRecord) -> UnitRecord:
    return replace(record, history=NO_HISTORY)
