"""A copy keeps its snapshot and its restore points when its volumes move to another unit."""

import shutil
from itertools import count

import pytest
from msgspec.structs import replace

from node.replication.engine import jobs
from node.replication.model.models import Snapshot, Unit, VolumeSpec
from tests.support.replication import COPY_NAME, EXPORT_NAME, VOLUME, tree
from tests.support.restore_points import History, killed_after, new_history

UNIT = Unit(id="till/redis.1", slots=("till/redis.1",), unmounted=(VOLUME,))
REST = Unit(id="till/web.1", slots=("till/web.1",), volumes=("logs",))


def copy_two_volumes(history: History) -> Snapshot:
    (logs := history.pair.volume.with_name("logs")).mkdir()
    history.pair.more_volumes = {"logs": str(logs)}
    for reason in ("", "update"):
        history.write(100)
        (logs / "log").write_text(f"after {reason}")
        history.sync(reason)
    return history.pair.receiver.inspect()


def regroup_and_check(history: History, old: Snapshot, rest: Unit | None) -> None:
    receiver = history.pair.receiver
    moved = receiver.run(jobs.RegroupJob(COPY_NAME, UNIT, rest), "new").snapshot
    assert moved == replace(old, unit=UNIT, volumes=old.volumes[: 1 if rest else 2])
    assert receiver.inspect() == (rest and replace(old, unit=rest, volumes=old.volumes[1:]))
    assert tree(receiver.store / "new" / jobs.DATA_FOLDER / VOLUME) == tree(history.pair.volume)
    if not old.is_damaged:
        (point,) = history.verified()
        assert (receiver.export(point, "logs") / "log").read_text() == "after "


@pytest.mark.parametrize("is_damaged", [False, True])
@pytest.mark.parametrize("rest", [None, REST])
def test_regrouping_keeps_the_snapshot_and_can_be_repeated(history, rest, is_damaged):
    old = replace(copy_two_volumes(history), is_damaged=is_damaged)
    if is_damaged:
        (history.pair.receiver.copy.with_name("logs") / "log").unlink()
    for _ in range(2):
        regroup_and_check(history, old, rest)


@pytest.mark.long
@pytest.mark.parametrize("rest", [None, REST])
def test_regrouping_continues_after_an_interruption_at_each_step(rest):
    for steps in count():
        with new_history() as history:
            old = copy_two_volumes(history)
            receiver = history.pair.receiver
            with killed_after(steps) as refused:
                receiver.submit(jobs.RegroupJob(COPY_NAME, UNIT, rest), name="new").result()
            receiver.restart()
            receiver.inspect()
            assert not history.dropped(), steps
            regroup_and_check(history, old, rest)
        if not refused:
            break


def test_anonymous_volumes_follow_their_replica(history):
    receiver = history.pair.receiver
    volumes = (VolumeSpec(name=VOLUME), VolumeSpec(name="logs", slot=UNIT.slots[0], path="/log"))
    receiver.run(jobs.MarkJob(replace(copy_two_volumes(history), volumes=volumes)))
    receiver.run(jobs.RegroupJob(COPY_NAME, replace(UNIT, unmounted=()), REST), "new")
    export = jobs.ExportJob("till", (VOLUME,), copy="new", slots=UNIT.slots)
    assert receiver.run(export, EXPORT_NAME).volumes == volumes[1:]


def test_a_missing_or_incomplete_source_gives_no_copy(history):
    for _ in range(2):
        job = jobs.RegroupJob(COPY_NAME, UNIT, None)
        assert history.pair.receiver.run(job, "new").snapshot is None
        history.sync(mode="precopy")


def test_a_complete_copy_is_never_overwritten(history):
    receiver = history.pair.receiver
    old = copy_two_volumes(history)
    shutil.copytree(receiver.folder, receiver.store / "new")
    result = receiver.submit(jobs.RegroupJob(COPY_NAME, UNIT, None), name="new").result()
    assert result.problem
    assert result.snapshot == receiver.inspect() == old
