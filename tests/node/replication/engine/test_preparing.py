"""A prepared takeover reads no file, keeps every point, and gives way on a full disk."""

import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from node.replication.engine import jobs, reading, snapshots
from node.replication.engine.copy_store import Growth
from node.replication.engine.points import folder, preparing, spare, store, trees
from tests.support.file_changes import CHANGES, apply_changes
from tests.support.labs import wait
from tests.support.replication import VOLUME, change_times
from tests.support.restore_points import History, limit_disk, new_history

BLOCK = 4096
SIZE = 32 * BLOCK


@pytest.fixture(autouse=True)
def roomy_disk(monkeypatch) -> None:
    size = 1 << 40
    disk = os.statvfs_result((1, 1, size, size, size, 0, 0, 0, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda _: disk)


@pytest.fixture
def point(history) -> str:
    history.write(SIZE)
    history.sync()
    history.write(BLOCK)
    return history.sync("update")


def take_over_without_reading(history: History) -> None:
    """Promote the copy, and overwrite it as the new primary would."""
    reads = []
    read_chunk = reading.read_chunk
    receiver = history.pair.receiver
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(reading, "read_chunk", lambda *args: reads.append(args) or read_chunk(*args))
        receiver.inspect()
        receiver.run(jobs.MarkJob(None))
        (receiver.copy / "file").write_text("written by the new primary")
        receiver.run(jobs.DeleteJob())
    assert not reads


@contextmanager
def slow_preparation(history: History) -> Iterator[threading.Event]:
    """Hold a preparation after it has written its files, until the event or a cancellation."""
    written = threading.Event()
    released = threading.Event()
    clone = trees.TreeWriter.clone

    def clone_and_wait(writer, *arguments):
        clone(writer, *arguments)
        written.set()
        wait(lambda: writer.check() or released.is_set(), "the release", every=0.002)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(trees.TreeWriter, "clone", clone_and_wait)
        job = history.pair.receiver.submit(jobs.PrepareJob())
        assert written.wait(60)
    yield released
    released.set()
    assert not job.result().problem


def test_ten_takeovers_read_no_file_and_share_one_base(history, point):
    for _ in range(10):
        history.write(BLOCK)
        history.sync()
        newest = history.sync("boot")
        history.pair.receiver.prepare()
        history.write(BLOCK, BLOCK)
        history.sync()
        assert history.stored_bytes() < SIZE + 12 * BLOCK
        history.pair.receiver.restart()
        take_over_without_reading(history)
    assert {point, newest} <= set(history.verified())
    assert not history.dropped()


def test_a_spare_is_written_only_for_a_new_point_and_only_where_it_differs(history, point):
    receiver = history.pair.receiver
    receiver.prepare()
    (volume,) = receiver.spares()
    before = change_times(volume.parents[1])
    history.write(BLOCK, name="new")
    history.sync()
    receiver.prepare()
    assert change_times(volume.parents[1]) == before
    boot = history.sync("boot")
    receiver.prepare()
    assert change_times(volume)[volume / "file"] == before[volume / "file"]
    take_over_without_reading(history)
    assert history.verified() == [point, boot]


@pytest.mark.parametrize("fault", ["outdated", "damaged"])
def test_a_takeover_does_not_use_an_unfit_spare(history, point, fault):
    history.pair.receiver.prepare()
    history.write(BLOCK, SIZE // 2)
    history.sync()
    points = [point]
    if fault == "outdated":
        points.append(history.sync("boot"))
    else:
        os.truncate(history.pair.receiver.spares()[0] / "file", 1)
    history.promote()
    assert (history.verified(), history.pair.receiver.spares()) == (points, [])


def test_compaction_remembers_the_files_that_only_the_spare_still_has(history, point, monkeypatch):
    monkeypatch.setattr(folder, "MIN_DELETIONS", 1)
    monkeypatch.setattr(folder, "BYTES_PER_DELETION", 1 << 40)
    (path := history.pair.volume / "job").touch()
    for number in range(4):
        path = path.rename(path.with_name(str(number)))
        history.sync()
        history.pair.receiver.prepare()
    take_over_without_reading(history)
    assert history.verified() == [point]


def test_syncs_and_new_points_do_not_wait_for_a_preparation(history, point):
    with slow_preparation(history):
        history.write(BLOCK, SIZE // 2)
        history.sync()
        history.pair.receiver.prepare()
        boot = history.sync("boot")
    take_over_without_reading(history)
    assert history.verified() == [point, boot]


def test_a_takeover_uses_a_preparation_that_is_under_way(history, point):
    with slow_preparation(history) as released:
        threading.Timer(0.05, released.set).start()
        take_over_without_reading(history)
    assert history.verified() == [point]


def test_low_space_ends_a_preparation_and_delays_the_next(history, point, monkeypatch):
    receiver = history.pair.receiver
    with slow_preparation(history), monkeypatch.context() as patch:
        limit_disk(patch, history, spare.ROOM_TO_KEEP.size - 1)
        assert not history.dropped()
    receiver.prepare()
    assert (receiver.spares(), history.verified()) == ([], [point])
    later = snapshots.seconds_since_boot() + spare.RETRY_DELAY
    monkeypatch.setattr(snapshots, "seconds_since_boot", lambda: later)
    receiver.prepare()
    assert receiver.spares()


@pytest.mark.usefixtures("point")
def test_nothing_is_written_without_room_to_spare(history, monkeypatch):
    before = change_times(history.pair.receiver.store)
    limit_disk(monkeypatch, history, spare.ROOM_TO_CREATE.size + SIZE - 1)
    history.pair.receiver.prepare()
    assert change_times(history.pair.receiver.store) == before


@pytest.mark.parametrize("room", [3 * BLOCK, SIZE // 4 + 2 * BLOCK], ids=["journal", "delta"])
@pytest.mark.parametrize("work", ["sync", "guarded sync", "export", "backup"])
def test_the_spare_gives_way_before_a_job_or_a_point(history, point, monkeypatch, work, room):
    pair = history.pair
    pair.receiver.prepare()
    monkeypatch.setattr(store, "ROOM_TO_KEEP", Growth())  # as for a job that needs over 1 GiB
    limit_disk(monkeypatch, history, room)
    if work == "export":
        pair.receiver.export(point)
    elif work == "backup":
        job = jobs.BackupJob(volumes={VOLUME: str(pair.volume)}, writers=())
        pair.receiver.run(job, f"{jobs.BACKUPS_FOLDER}/one")
    else:
        pair.receive_options = {"needs_point": work == "guarded sync"}
        history.write(SIZE // 4)
        history.sync("boot")
    assert (pair.receiver.spares(), history.dropped()) == ([], {})


def test_a_promotion_needs_space_only_without_a_spare(history, point):
    receiver = history.pair.receiver
    receiver.prepare()
    assert receiver.run(jobs.CloneSizeJob()).needed_bytes == 0
    receiver.run(jobs.DropSparesJob(), jobs.POINTS_FOLDER)
    assert receiver.run(jobs.CloneSizeJob()).needed_bytes == SIZE
    assert (receiver.spares(), history.verified()) == ([], [point])


@pytest.mark.usefixtures("point")
def test_the_spare_is_deleted_with_the_last_point(history):
    history.pair.receiver.prepare()
    history.pair.receiver.restart()
    history.pair.receiver.run(jobs.DeleteJob(with_points=True))
    assert not history.stored_files()


def sync_before_each_read(patch, history: History, sync_next_changes) -> None:
    """Make a preparation see a different state of the copy each time that it reads."""
    open_entry = reading.open_entry
    read_chunk = reading.read_chunk
    prepare = preparing.prepare
    preparer = threading.local()

    def interleave(read):
        def sync_and_read(descriptor, *arguments):
            if descriptor and getattr(preparer, "is_active", False):
                path = os.path.realpath(f"/proc/self/fd/{descriptor}")
                if path.startswith(str(history.pair.receiver.copy)):
                    sync_next_changes()
            return read(descriptor, *arguments)

        return sync_and_read

    def prepare_between_syncs(*arguments) -> None:
        preparer.is_active = True
        prepare(*arguments)

    patch.setattr(reading, "open_entry", interleave(open_entry))
    patch.setattr(reading, "read_chunk", interleave(read_chunk))
    patch.setattr(preparing, "prepare", prepare_between_syncs)


@pytest.mark.long
@pytest.mark.timeout(600)
@settings(suppress_health_check=[HealthCheck.too_slow])
@given(
    first=CHANGES,
    later=st.lists(CHANGES | st.just([]), min_size=3, max_size=10),
    earlier=st.sampled_from(("nothing", "spare", "frozen base")),
)
def test_a_base_that_mixes_many_syncs_restores_every_point(first, later, earlier):
    with new_history() as history, pytest.MonkeyPatch.context() as patch:
        patch.setattr(folder, "MIN_BUDGET", 1 << 40)
        patch.setattr(folder, "MIN_DELETIONS", 1)
        patch.setattr(folder, "BYTES_PER_DELETION", 1 << 40)
        remaining = list(later)

        def sync_next_changes() -> None:
            if remaining:
                apply_changes(history.pair.volume, remaining.pop())
                history.pair.sync()

        apply_changes(history.pair.volume, first)
        history.sync()
        points = [history.sync("update")]
        if earlier != "nothing":
            history.pair.receiver.prepare()
        if earlier == "frozen base":
            history.promote()
        sync_next_changes()
        points.append(history.sync("boot"))
        sync_before_each_read(patch, history, sync_next_changes)
        history.pair.receiver.prepare()
        while remaining:
            sync_next_changes()
        take_over_without_reading(history)
        assert history.verified() == points
