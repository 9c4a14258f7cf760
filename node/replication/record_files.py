"""Stores the units' records in two files, so that a device can go back to release 0.3.0.

That release's file has the records without their `History`, and decides which records exist. The
other file is written first, and has both the old and the new records in full. A history counts only
while the rest of its record is unchanged, so 0.3.0 cannot leave a wrong one behind.
"""

from collections.abc import Collection

import msgspec
from msgspec.structs import replace

from edge.errors import StoreError
from edge.units import MIB
from node.device.state_files import StateFile
from node.failover.state_store import HISTORY_FILE_NAME, REPLICATION_FILE_NAME, FailoverStore
from node.replication.records import NO_HISTORY, UnitRecord

RECORDS_FILE = StateFile(
    REPLICATION_FILE_NAME, list[UnitRecord], on_damage="raise", max_bytes=16 * MIB, is_split=True
)
HISTORY_FILE = StateFile(HISTORY_FILE_NAME, list[UnitRecord], on_damage="raise", max_bytes=64 * MIB)


def read_records(store: FailoverStore) -> list[UnitRecord]:
    """Return the records without their histories; raise `StoreError` if they are damaged."""
    return store.disk.load(RECORDS_FILE) or []


def with_histories(store: FailoverStore, records: Collection[UnitRecord]) -> list[UnitRecord]:
    """Add the stored histories to records; raise `StoreError` if they are damaged."""
    full = store.disk.load(HISTORY_FILE) or []
    by_content = {msgspec.json.encode(_without_history(each)): each for each in full}
    return [by_content.get(msgspec.json.encode(each), each) for each in records]


def write_records(
    store: FailoverStore, old: Collection[UnitRecord], new: Collection[UnitRecord]
) -> None:
    """Replace the records durably; raise `StoreError` on failure."""
    replaced = [each for each in old if each not in new]
    store.disk.save(HISTORY_FILE, [*replaced, *new] or None)
    plain = [*map(_without_history, new)]
    if not is_stored(store, plain):
        store.disk.save(RECORDS_FILE, plain or None)


def is_stored(store: FailoverStore, records: Collection[UnitRecord]) -> bool:
    """Return whether the disk has these roles. A write may fail after its rename."""
    try:
        return read_records(store) == [*map(_without_history, records)]
    except StoreError:
        return False


def _without_history(record: UnitRecord) -> UnitRecord:
    return replace(record, history=NO_HISTORY)
