"""Stores the units' records in two files, so that a device can go back to release 0.3.0.

That release's file has the records without their `History`, and decides which records exist. The
other file is written first, and has both the old and the new records in full. A history counts only
while the rest of its record is unchanged, so 0.3.0 cannot leave a wrong one behind.
"""

from collections.abc import Collection

import msgspec
from msgspec.structs import replace

from edge import decoding
from edge.errors import StoreError
from edge.units import MIB
from node.failover.state_store import HISTORY_FILE, FailoverStore
from node.replication.records import NO_HISTORY, UnitRecord

_DECODER = msgspec.json.Decoder(list[UnitRecord])


def read_records(store: FailoverStore) -> list[UnitRecord]:
    """Return the records without their histories; raise `StoreError` if they are damaged."""
    return _decode(store.read_replication())


def with_histories(store: FailoverStore, records: Collection[UnitRecord]) -> list[UnitRecord]:
    """Add the stored histories to records; raise `StoreError` if they are damaged."""
    full = _decode(store.read_state_file(HISTORY_FILE, at_most=64 * MIB))
    by_content = {_encode([_without_history(each)]): each for each in full}
    return [by_content.get(_encode([each]), each) for each in records]


def write_records(
    store: FailoverStore, old: Collection[UnitRecord], new: Collection[UnitRecord]
) -> None:
    """Replace the records durably; raise `StoreError` on failure."""
    replaced = [each for each in old if each not in new]
    store.write_state_file(HISTORY_FILE, _encode([*replaced, *new]))
    plain = [*map(_without_history, new)]
    if not is_stored(store, plain):
        store.write_replication(_encode(plain))


def is_stored(store: FailoverStore, records: Collection[UnitRecord]) -> bool:
    """Return whether the disk has these roles. A write may fail after its rename."""
    try:
        return read_records(store) == [*map(_without_history, records)]
    except StoreError:
        return False


def _without_history(record: UnitRecord) -> UnitRecord:
    return replace(record, history=NO_HISTORY)


def _encode(records: list[UnitRecord]) -> bytes:
    return msgspec.json.encode(records) if records else b""


def _decode(content: bytes) -> list[UnitRecord]:
    try:
        return _DECODER.decode(content or b"[]")
    except decoding.DECODE_ERRORS as error:
        raise StoreError(str(error)) from error
