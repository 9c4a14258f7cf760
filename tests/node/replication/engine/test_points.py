"""A restore point is exported exactly as it was, or it is reported as dropped."""

import os
import shutil
import threading
import time
from itertools import count, product
from pathlib import Path

import msgspec
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from edge.remote.bodies import ListedPoint
from edge.util.units import DAY, HOUR, MIB
from node.replication.engine import copy_store, jobs, snapshots
from node.replication.engine.copy_store import CopyStore
from node.replication.engine.points import catalogue, folder, store, trees
from tests.support.file_changes import CHANGES, apply_changes
from tests.support.labs import wait
from tests.support.replication import COPY_NAME, EXPORT_NAME, VOLUME, change_times, snapshot, tree
from tests.support.restore_points import History, killed_after, limit_disk, new_history

BLOCK = 4096
SIZE = 32 * BLOCK
EVENTS = st.sampled_from(("", "", "precopy", "restart", "promote", "delete", "freeze", "demote"))
REASONS = st.sampled_from(("", "", "boot", "boot", "update"))
STEPS = st.tuples(CHANGES, REASONS, st.booleans(), st.booleans(), EVENTS)


@pytest.fixture
def point(history) -> str:
    """A point from before an update that changed a quarter of a file."""
    return take_first_point(history)


def take_first_point(history: History) -> str:
    history.write(SIZE)
    history.sync()
    history.write(SIZE // 4)
    return history.sync("update")


def export_problem(history: History, point: str, **part) -> str:
    receiver = history.pair.receiver
    job = jobs.ExportJob("till", (VOLUME,), point, **part)
    result = receiver.submit(job, name=EXPORT_NAME).result()
    assert (receiver.store / EXPORT_NAME).exists() != bool(result.problem)
    return result.problem


@pytest.mark.long
@pytest.mark.timeout(600)
@settings(suppress_health_check=[HealthCheck.too_slow])
@given(first=CHANGES, steps=st.lists(STEPS, min_size=3, max_size=8), compacts=st.booleans())
def test_points_keep_their_state_through_random_changes(first, steps, compacts):
    with new_history() as history, pytest.MonkeyPatch.context() as patch:
        if compacts:
            patch.setattr(folder, "MIN_DELETIONS", 1)
            patch.setattr(folder, "BYTES_PER_DELETION", 1 << 40)
        pair = history.pair
        apply_changes(pair.volume, first)
        history.sync()
        for changes, reason, is_retry, prepares, event in steps:
            apply_changes(pair.volume, changes)
            pair.receive_options = {"freezes_points": event == "freeze"}
            mode = "precopy" if event in {"precopy", "freeze"} else "snapshot"
            history.sync(reason, is_retry=is_retry, mode=mode)
            if prepares:
                pair.receiver.prepare()
            if event == "restart":
                pair.receiver.restart()
            elif event == "promote":
                history.promote()
            elif event == "delete":
                pair.receiver.run(jobs.DeleteJob())
            elif event == "demote":  # the copy is a former volume, perhaps with hard links
                stored = pair.receiver.inspect()
                pair.receiver.run(jobs.MarkJob(None))
                apply_changes(pair.receiver.copy, first)
                pair.receiver.run(jobs.MarkJob(stored))
        pair.receiver.inspect()  # closes the journal of a precopy
        assert bool(history.verified()) == bool(history.states)
        assert set(history.dropped().values()) <= {catalogue.TOO_LARGE}


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("has_frozen_base", [False, True])
@pytest.mark.parametrize(
    ("job", "is_prepared"),
    [
        (None, False),
        (jobs.PrepareJob(), False),
        *product((jobs.MarkJob(None), jobs.DeleteJob()), (False, True)),
    ],
    ids=repr,
)
def test_points_survive_an_interruption_at_each_step(job, is_prepared, has_frozen_base):
    for steps in count():
        with new_history() as history:
            pair = history.pair
            history.write(100, name="removed")
            kept = {take_first_point(history)}
            if has_frozen_base:
                history.promote()
                history.sync()
            history.write(BLOCK, SIZE // 2)
            kept.add(history.sync("boot"))
            (pair.volume / "removed").rename(pair.volume / "added")
            history.sync("boot", is_retry=True)
            if is_prepared:
                pair.receiver.prepare()
            before = tree(pair.volume)
            os.truncate(pair.volume / "file", 5000)
            pair.note_boot(is_retry=True)
            with killed_after(steps) as refused:
                _ = pair.receiver.submit(job).result() if job else pair.start_sync().problems
            pair.receiver.restart()
            history.note_points(before)
            pair.receiver.inspect()
            assert kept < set(history.verified()), steps
            history.sync()
            if steps % 2:
                pair.receiver.prepare()
            history.promote()
            assert kept < set(history.verified()), steps
            assert not history.dropped()
        if not refused:
            break
    assert steps > 5


def test_a_block_is_saved_once_however_often_it_changes(history, point):
    history.pair.receiver.restart()
    history.write(SIZE // 4)
    history.write(SIZE, name="new")
    history.sync()
    assert history.verified() == [point]
    assert SIZE // 4 < history.stored_bytes() < SIZE // 4 + 500
    (info,) = history.pair.receiver.points()
    listed = msgspec.convert(msgspec.structs.asdict(info), ListedPoint)
    assert (listed.size, listed.stored, listed.revision) == (SIZE, history.stored_bytes(), 2)


def test_listed_size_includes_holes(history):
    (history.pair.volume / "zeros").write_bytes(bytes(MIB))
    take_first_point(history)
    assert [each.size for each in history.pair.receiver.points()] == [SIZE + MIB]


def test_retries_keep_the_first_and_the_newest_point_and_free_the_others(history, point):
    for _ in range(3):
        history.write(SIZE // 4)
        newest = history.sync("update", is_retry=True)
    assert history.verified() == [point, newest]
    assert history.stored_bytes() < SIZE // 2 + 1000
    assert not history.dropped()


def test_the_most_valuable_point_fits_even_if_everything_changes(history, point, monkeypatch):
    monkeypatch.setattr(folder, "MIN_BUDGET", 0)
    history.write(SIZE)
    boot = history.sync("boot")
    assert history.verified() == [point]
    assert history.dropped() == {boot: catalogue.TOO_LARGE}
    assert history.stored_bytes() < SIZE + 1000


def test_files_that_come_and_go_do_not_accumulate(history, point, monkeypatch):
    monkeypatch.setattr(folder, "MIN_DELETIONS", 1)
    monkeypatch.setattr(folder, "BYTES_PER_DELETION", MIB)
    (path := history.pair.volume / "job").touch()
    for _ in range(8):
        path = path.rename(path.with_name(history.rng.randbytes(125).hex()))
        history.pair.sync()
    assert history.verified() == [point]
    assert history.stored_bytes() < SIZE // 4 + 1000


@pytest.mark.parametrize("room", [None, 0, SIZE + 3 * BLOCK])
def test_unverified_data_waits_if_its_point_cannot_be_kept(history, point, monkeypatch, room):
    pair = history.pair
    before = (tree(pair.receiver.copy), history.stored_bytes())
    history.write(SIZE)
    pair.note_boot()
    pair.receive_options = {"needs_point": True}
    with monkeypatch.context() as patch:
        if room is None:
            patch.setattr(folder, "MIN_BUDGET", 0)
        else:
            limit_disk(patch, history, room)
        sync = pair.start_sync()
        code = "no-point" if room is None else "no-space-for-point"
        assert sync.sent.code == sync.received.code == code
    assert (tree(pair.receiver.copy), history.stored_bytes()) == before
    assert (history.verified(), history.dropped()) == ([point], {})
    boot = history.sync()
    assert history.verified() == [point, boot]


def test_the_least_valuable_point_gives_way_to_a_sync(history, point, monkeypatch):
    history.write(SIZE // 4)
    boot = history.sync("boot")
    history.write(2 * BLOCK)
    with monkeypatch.context() as patch:
        limit_disk(patch, history, BLOCK)
        history.sync()
    assert (history.verified(), history.dropped()) == ([point], {boot: catalogue.DISK_FULL})


def test_points_stay_if_the_sync_would_not_fit_without_them(history, point, monkeypatch):
    history.write(SIZE)
    with monkeypatch.context() as patch:
        limit_disk(patch, history, BLOCK)
        assert all(history.pair.start_sync().problems)
        assert export_problem(history, point)
    assert history.verified() == [point]


def test_points_are_freed_when_the_disk_is_below_its_reserve(history, point, monkeypatch):
    limit_disk(monkeypatch, history, -1)
    assert history.dropped() == {point: catalogue.DISK_FULL}
    assert not history.stored_files()


def test_points_stay_if_dropping_them_would_not_restore_the_reserve(history, point, monkeypatch):
    with monkeypatch.context() as patch:
        limit_disk(patch, history, -SIZE)
        assert not history.dropped()
    assert history.verified() == [point]


def test_a_full_disk_spares_the_last_good_state_of_an_unverified_copy(history, point, monkeypatch):
    history.pair.marks = msgspec.structs.replace(history.pair.marks, is_unverified=True)
    history.write(SIZE // 4)
    boot = history.sync("boot")
    for _ in range(2):
        with monkeypatch.context() as patch:
            limit_disk(patch, history, -1)
            assert list(history.dropped()) == [point]
    assert history.verified() == [boot]


def test_a_promotion_without_room_drops_the_points_and_succeeds(history, point, monkeypatch):
    limit_disk(monkeypatch, history, SIZE // 2)
    history.pair.receiver.run(jobs.MarkJob(None))
    assert history.dropped() == {point: catalogue.DISK_FULL}
    assert tree(history.pair.receiver.copy) == tree(history.pair.volume)


@pytest.mark.parametrize("job", [jobs.MarkJob(None), jobs.DeleteJob()], ids=repr)
def test_a_volume_has_one_frozen_base(history, point, job):
    history.promote()
    history.write(BLOCK, SIZE // 2)
    history.sync()
    boot = history.sync("boot")
    history.pair.receiver.run(job)
    assert history.verified() == [point, boot]
    assert (
        sum(e.stored for e in history.pair.receiver.points()) == history.stored_bytes() < 2 * SIZE
    )


def test_a_precopy_leaves_no_work_for_the_downtime_of_a_move(history, point):
    history.pair.receive_options = {"freezes_points": True}
    boot = history.sync("boot", mode="precopy")
    points = history.pair.receiver.store / jobs.POINTS_FOLDER
    before = change_times(points)
    history.write(SIZE)
    history.sync(mode="final")
    history.promote()
    assert change_times(points) == before
    assert history.verified() == [point, boot]


@pytest.mark.parametrize("is_frozen", [False, True])
def test_points_can_be_deleted_with_their_copy(history, point, is_frozen):
    if is_frozen:
        history.promote()
    history.pair.receiver.run(jobs.DeleteJob(with_points=True), EXPORT_NAME)
    assert history.verified() == [point]
    history.pair.receiver.run(jobs.DeleteJob(with_points=True))
    assert (history.pair.receiver.points(), history.stored_files()) == ((), [])


def test_a_point_keeps_a_volume_that_an_update_has_removed(history, tmp_path):
    (tmp_path / "row").write_text("row")
    history.pair.more_volumes = {"old": str(tmp_path)}
    history.sync()
    history.pair.more_volumes = {}
    point = history.sync("update")
    history.promote()
    assert tree(history.pair.receiver.export(point, "old")) == tree(tmp_path)


@pytest.mark.parametrize("change", ["synced", "removed", "written", "frozen"])
def test_a_point_whose_base_has_changed_is_reported(history, point, change):
    receiver = history.pair.receiver
    if change == "synced":  # as by a release without restore points
        CopyStore(receiver.folder).commit(snapshot(9))
    elif change == "removed":
        shutil.rmtree(receiver.folder)
    else:
        if change == "frozen":
            history.promote()
        next(receiver.store.rglob("file")).write_text("changed")
    receiver.restart()
    receiver.inspect()
    assert history.dropped() == {point: catalogue.BASE_CHANGED}
    assert export_problem(history, point)


@pytest.mark.parametrize("is_synced", [False, True])
@pytest.mark.parametrize("part", ["base", "delta"])
def test_a_flipped_bit_is_never_restored(history, point, part, is_synced):
    path = history.pair.receiver.copy / "file" if part == "base" else history.stored_files()[0]
    status = path.stat()
    content = path.read_bytes()
    path.write_bytes(content[:-1] + bytes([content[-1] ^ 1]))
    os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))
    history.pair.receiver.restart()
    if is_synced:
        history.write(BLOCK)
        history.sync()
    assert export_problem(history, point)
    assert list(history.dropped()) == [point]


def test_points_expire_by_running_time_alone(history, point, monkeypatch, tmp_path):
    receiver = history.pair.receiver
    monkeypatch.setattr(time, "time", lambda: 4e9)
    monkeypatch.setattr(folder, "BOOT_ID_PATH", str(tmp_path / "boot"))
    monkeypatch.setattr(snapshots, "seconds_since_boot", lambda: 3 * DAY)
    ages = []
    for boot in "abc":
        (tmp_path / "boot").write_text(boot)
        receiver.restart()
        ages.append([each.age // DAY for each in receiver.points() if each.id == point])
    assert ages == [[3], [6], []]
    assert not history.stored_files()


def test_a_point_is_dated_by_the_last_confirmation_of_its_copy(history):
    history.sync()
    history.pair.receive_options = {"copy_age": 30 * DAY}
    history.sync("boot")
    (info,) = history.pair.receiver.points()
    assert info.age == pytest.approx(30 * DAY, abs=HOUR)
    assert info.taken_at == pytest.approx(time.time() - 30 * DAY, abs=HOUR)


@pytest.mark.usefixtures("point")
def test_idle_syncs_and_listings_write_nothing(history):
    before = change_times(history.pair.receiver.store)
    history.sync()
    assert change_times(history.pair.receiver.store) == before


def test_a_listing_that_is_too_long_keeps_the_most_valuable_points(history, point, monkeypatch):
    history.sync("boot")
    monkeypatch.setattr(store, "LISTING_MAX_BYTES", 80)
    assert history.verified() == [point]


def test_an_export_holds_back_commits_but_not_listings(history, point, monkeypatch):
    receiver = history.pair.receiver
    started = threading.Event()
    released = threading.Event()
    clone = trees.TreeWriter.clone

    def clone_later(*arguments):
        started.set()
        released.wait(60)
        clone(*arguments)

    monkeypatch.setattr(trees.TreeWriter, "clone", clone_later)
    before = tree(receiver.copy)
    job = receiver.submit(
        jobs.ExportJob("till", (VOLUME, "other"), copy=COPY_NAME), name=EXPORT_NAME
    )
    assert started.wait(60)
    history.write(SIZE)
    sync = history.pair.start_sync()
    wait((receiver.folder / copy_store.PARTIAL_JOURNAL_FILE).exists, "the sync", every=0.005)
    assert [each.id for each in receiver.points()] == [point]
    released.set()
    assert (job.result().volumes, sync.problems) == (snapshot(1).volumes, ("", ""))
    assert tree(receiver.store / EXPORT_NAME / jobs.DATA_FOLDER / VOLUME) == before


def test_an_export_stays_within_its_deployment_and_never_replaces_a_copy(history, point):
    for job, name in (
        (jobs.ExportJob("other", (VOLUME,), point), EXPORT_NAME),
        (jobs.ExportJob("other", (VOLUME,), copy=COPY_NAME), EXPORT_NAME),
        (jobs.ExportJob("till", (VOLUME,), point), COPY_NAME),
    ):
        assert history.pair.receiver.submit(job, name=name).result().problem
    assert history.verified() == [point]


@pytest.mark.slow
@settings(suppress_health_check=[HealthCheck.too_slow], max_examples=25)
@given(first=CHANGES, later=st.lists(CHANGES, min_size=1, max_size=3))
def test_a_path_of_a_point_is_exported_alone_and_as_it_was(first, later):
    with new_history() as history:
        history.write(SIZE, name="ballast")  # or the points would be larger than the volume
        apply_changes(history.pair.volume, first)
        history.sync()
        for changes in later:
            apply_changes(history.pair.volume, changes)
            history.sync("boot")
        for point in history.verified():
            state = history.states[point]
            for path in map(Path, filter(str.isprintable, state)):
                wanted = {
                    name: entry
                    for name, entry in state.items()
                    if Path(name).is_relative_to(path) or path.is_relative_to(name)
                }
                assert tree(history.pair.receiver.export(point, steps=path.parts)) == wanted


def test_a_listing_of_a_point_has_sizes_but_takes_no_space(history):
    (history.pair.volume / "folder").mkdir()
    history.write(SIZE, name="folder/inner")
    point = take_first_point(history)
    exported = history.pair.receiver.export(point, is_listing=True)
    assert tree(exported).keys() == {".", "file", "folder"}
    status = (exported / "file").stat()
    assert (status.st_size, status.st_blocks) == (SIZE, 0)


def test_a_path_is_not_exported_from_a_changed_base(history, point):
    with (history.pair.receiver.copy / "file").open("ab") as file:
        file.write(b"damage")
    assert export_problem(history, point, steps=("file",))
