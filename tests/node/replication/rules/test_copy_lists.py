"""The list of current copies, and the stored times from which a copy's age is known."""

from math import inf

import pytest
from msgspec.structs import replace

from edge.model.replication import Replicate
from node.device.state_files import RunFolder, StateFolder
from node.replication.model.inputs import PeerData, UnitInput
from node.replication.model.lineage import Lineage
from node.replication.model.models import Snapshot, Unit
from node.replication.model.notices import Notice
from node.replication.rules import copy_lists
from node.replication.rules.copy_lists import CopyListWriter
from node.replication.rules.standbys import StandbySchedule, StandbyState
from node.replication.runtime.copy_times import CopyTimes

SETTINGS = Replicate(max_lag=600.0)
UNIT = Unit(id="db/db.1", slots=("db/db.1",))
COPY = Snapshot(unit=UNIT, volumes=(), lineage=Lineage(generation=1), sync=50, taken_at=1000.0)


def listed(writer, now, synced_at, copy=COPY):
    peer = PeerData(device="b", notice=Notice("copy", 1, copy.position), is_present=True)
    inputs = UnitInput(me="a", now=now, unit=UNIT, record=None, settings=SETTINGS, peers=(peer,))
    schedule = StandbySchedule(0.0, states={"b": StandbyState(taken_at=synced_at)})
    return writer.update(inputs, schedule, SETTINGS)


def lag(recorded, by_clock, copy=COPY, me="b"):
    inputs = UnitInput(
        me=me, now=0.0, unit=UNIT, record=None, settings=SETTINGS, recorded_copies=recorded
    )
    return copy_lists.corrected_lag(inputs, copy, by_clock, is_measured=False)


def test_listed_copy_lacks_at_most_max_lag():
    recorded = listed(CopyListWriter(), 100.0, 90.0)
    assert lag(recorded, inf) == 600.0
    assert lag(recorded, 20.0) == 20.0


@pytest.mark.parametrize(
    "other",
    [{"me": "c"}, {"copy": replace(COPY, sync=49)}, {"copy": replace(COPY, is_damaged=True)}],
)
def test_list_does_not_cover_another_a_restored_or_a_damaged_copy(other):
    assert lag(listed(CopyListWriter(), 100.0, 90.0), inf, **other) == inf


def test_copy_that_was_behind_is_not_trusted_because_of_a_slow_clock():
    assert lag(listed(CopyListWriter(), 700.0, 90.0), 20.0) == inf


def test_clock_decides_until_a_restarted_primary_has_synced():
    recorded = listed(CopyListWriter(), 5.0, None)
    assert [lag(recorded, each) for each in (20.0, 900.0)] == [20.0, 900.0]


def test_an_hour_of_syncs_changes_the_list_a_few_times():
    writer = CopyListWriter()
    lists = {listed(writer, at, at, replace(COPY, sync=at)) for at in range(0, 3600, 10)}
    assert len(lists) == 12


def test_idle_copy_is_still_recent_after_a_boot(tmp_path):
    times = CopyTimes(StateFolder(tmp_path), RunFolder(tmp_path))
    for wall in range(1000, 2001, 10):
        times.save_wall_time(UNIT.key, COPY, float(wall), SETTINGS.max_lag)
    booted = CopyTimes(StateFolder(tmp_path), RunFolder(tmp_path))
    assert booted.wall_time(UNIT.key, COPY) == 1900.0
    assert booted.wall_time(UNIT.key, replace(COPY, sync=49)) == COPY.taken_at
