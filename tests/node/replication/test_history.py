"""Lineages across restarts, the records' two files, and the size of the gossip."""

import pytest
from msgspec.structs import replace

from edge.errors import StoreError
from netmesh.wire import GOSSIP_BODY_MAX
from node.device.state_files import RunFolder, StateFolder
from node.failover.state_store import FailoverStore
from node.replication.model import notices
from node.replication.model.lineage import EPOCH_LIMIT, MAX_ANCESTORS, Lineage, Position
from node.replication.model.models import Unit
from node.replication.model.notices import Notice, NoticeDetails
from node.replication.model.records import History, UnitRecord
from node.replication.model.restore_points import RestorePoint, by_priority
from node.replication.runtime import record_files
from node.replication.runtime.record_files import RECORDS_FILE

UNIT = Unit(id="shop/db.1", slots=("shop/db.1",), volumes=("data",))
RECORD = UnitRecord(unit=UNIT, role="primary", sync=9, history=History(marker="m", newer_on="n2"))


def test_two_starts_from_one_disk_image_do_not_descend_from_each_other():
    first, second = (Lineage(epoch=1).resume(Position(1, 5), each, ()) for each in (77, 99))
    assert second.descends_from(Position(1, 5), 1000)
    assert not second.descends_from(Position(1, 6), 1000)
    assert not second.descends_from(Position(first.epoch, 6), 1000)


def test_volumes_that_are_older_than_the_record_lose_the_later_epochs():
    later = Lineage(epoch=1).resume(Position(1, 50), 77, ())
    restored = later.resume(Position(1, 5), 99, ())
    assert restored.ancestors == (Position(1, 5),)


def test_epoch_of_an_absent_standby_outlasts_any_number_of_restarts():
    lineage = Lineage(epoch=1)
    for sync in range(1, 3 * MAX_ANCESTORS):
        lineage = lineage.resume(Position(lineage.epoch, sync), 7, {1})
    assert lineage.descends_from(Position(1, 1), 0)
    assert len(lineage.ancestors) == MAX_ANCESTORS


@pytest.fixture
def store(tmp_path):
    store = FailoverStore(StateFolder(tmp_path), RunFolder(tmp_path))
    record_files.write_records(store, [], [RECORD])
    return store


def read(store):
    return record_files.with_histories(store, record_files.read_records(store))


def test_history_is_stored_outside_the_file_of_the_previous_release(store):
    assert read(store) == [RECORD]
    assert b"history" not in (store.disk.path / RECORDS_FILE.name).read_bytes()


def test_history_does_not_count_after_the_previous_release_changed_the_record(store):
    changed = replace(RECORD, sync=99, history=History())
    store.disk.save(RECORDS_FILE, [changed])
    assert read(store) == [changed]


def test_old_record_stays_whole_if_only_one_file_is_written(store, monkeypatch):
    save = store.disk.save

    def fail(file, value):
        if file is RECORDS_FILE:
            raise StoreError("the disk is full")
        save(file, value)

    monkeypatch.setattr(store.disk, "save", fail)
    with pytest.raises(StoreError):
        record_files.write_records(store, [RECORD], [UnitRecord(unit=UNIT, role="demoting")])
    assert read(store) == [RECORD]


def test_largest_announcement_fits_into_gossip():
    big, position = (1 << 32) - 1, Position(EPOCH_LIMIT - 1, 1 << 50)
    notice = Notice("released", big, position, position, big, (big, big), 1 << 50)
    notice = replace(
        notice, keeps_points=True, hold="outdated", revision=big, lost_owner=(big, big)
    )
    verdicts = (big,) * notices.MAX_VERDICTS
    details = NoticeDetails((big,) * notices.MAX_VOLUME_HASHES, verdicts, verdicts)
    entries = notices.encode_entries(UNIT, notice, details)
    assert max(map(len, entries.values())) <= GOSSIP_BODY_MAX
    (decoded,) = notices.decode_gossip({"n1": entries})
    assert (decoded.notice, decoded.details) == (notice, details)


def test_retries_keep_the_point_that_has_the_writes_since_a_healthy_undo():
    retries = {2: False, 3: True, 4: False, 5: True, 6: True}
    points = [
        RestorePoint(
            id=str(k), deployment="shop", volumes=(), reason="update", series=1, is_retry=v
        )
        for k, v in retries.items()
    ]
    assert [each.id for each in by_priority(points)] == ["2", "4", "6"]
