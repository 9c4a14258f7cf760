"""Which older copy runs on beside a newer one, and for how long after the switch."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from node.rollout import blue_green
from node.rollout.blue_green import BlueReplica, GreenRevision
from tests.support import builders as a

NEW = GreenRevision(version=2, previous=1, rollback=1)
KEEP_FOR = 600.0
BLUE_GREEN = a.rollout(strategy="blue-green")


def test_what_served_runs_on():
    """Also where it is another one than the fleet goes back to."""
    behind = replace(NEW, version=4, previous=2, rollback=3)
    assert blue_green.choose_blue(NEW, None) == BlueReplica(beside=2, version=1)
    assert blue_green.choose_blue(behind, None) == BlueReplica(beside=4, version=2)


def test_a_slot_that_comes_here_belongs_to_both_sets():
    """It was moved, or its device died: its old copy is missed as well."""
    moved = replace(NEW, previous=0)
    assert blue_green.choose_blue(moved, None) == BlueReplica(beside=2, version=1)
    assert blue_green.choose_blue(replace(moved, rollback=0), None) == BlueReplica(beside=2)
    assert blue_green.choose_blue(replace(moved, is_promoted=True), None) == BlueReplica(beside=2)


def test_one_that_was_promoted_already_leaves_the_old_one_its_time():
    """A device that was away during all of it changes like the others."""
    late = replace(NEW, is_promoted=True)
    assert blue_green.choose_blue(late, None) == BlueReplica(beside=2, version=1)


def test_what_has_left_does_not_come_back():
    """Whatever is decided anew."""
    gone = BlueReplica(beside=2)
    assert blue_green.choose_blue(replace(NEW, previous=2), gone) == gone


def test_overtaken_before_the_switch_the_elder_stays():
    """What serves is never the one that nobody promoted."""
    third = GreenRevision(version=3, previous=2, rollback=1)
    waiting = BlueReplica(beside=2, version=1)
    assert blue_green.choose_blue(third, waiting) == BlueReplica(beside=3, version=1)


@pytest.mark.parametrize(
    ("known", "changes"),
    [
        (BlueReplica(beside=2, version=1, since=5.0), {}),
        (BlueReplica(beside=2, version=1), {"was_promoted": True}),
        (BlueReplica(beside=2), {}),
        (None, {}),
    ],
)
def test_overtaken_after_the_switch_the_promoted_one_is_the_elder(known, changes):
    """Never more than two: the one before leaves."""
    third = replace(GreenRevision(version=3, previous=2, rollback=2), **changes)
    assert blue_green.choose_blue(third, known) == BlueReplica(beside=3, version=2)


def test_only_a_blue_green_rollout_with_a_way_back_has_elders():
    """And only of what two copies may run."""
    signed = a.deployment(version=2, fallback=1, rollout=BLUE_GREEN)
    strict = a.workload(failover="strict")
    assert blue_green.keeps_blue(signed, a.workload(ports=(a.port(8081),)))
    assert not blue_green.keeps_blue(signed, strict)
    first = a.deployment(rollout=BLUE_GREEN)
    other = a.deployment(version=2, fallback=1, rollout=a.rollout())
    assert not blue_green.keeps_blue(first, a.workload())
    assert not blue_green.keeps_blue(other, a.workload())


def test_it_leaves_when_it_was_kept_for_long_enough():
    """Counted from the switch."""
    began = blue_green.advance_timer(BlueReplica(beside=2, version=1), KEEP_FOR, 50.0)
    assert began.is_expiring
    assert blue_green.expires_at(began, KEEP_FOR) == 650.0
    assert blue_green.advance_timer(began, KEEP_FOR, 60.0) == began
    assert blue_green.advance_timer(began, KEEP_FOR, 650.0) == BlueReplica(beside=2)


def test_one_that_is_not_to_be_kept_leaves_at_the_switch():
    """Nothing is counted."""
    assert blue_green.advance_timer(BlueReplica(beside=2, version=1), 0.0, 50.0) == BlueReplica(
        beside=2
    )


def test_before_the_switch_nobody_knows_when_it_leaves():
    """So nothing wakes for it."""
    assert blue_green.expires_at(BlueReplica(beside=2, version=1), KEEP_FOR) is None
    assert blue_green.expires_at(BlueReplica(beside=2), KEEP_FOR) is None


def test_what_was_counted_before_a_boot_is_not_lost():
    """As far as it was written down; the clock begins at 0 again."""
    began = blue_green.advance_timer(BlueReplica(beside=2, version=1), KEEP_FOR, 5000.0)
    noted = blue_green.advance_timer(began, KEEP_FOR, 5300.0)
    assert (noted.counted, noted.since) == (300.0, 5300.0)
    booted = blue_green.advance_timer(noted, KEEP_FOR, 20.0)
    assert blue_green.expires_at(booted, KEEP_FOR) == 300.0


@given(
    keep_for=st.floats(0.0, 5000.0),
    uptime=st.floats(0.0, 10_000.0),
    steps=st.lists(st.tuples(st.floats(0.0, 900.0), st.booleans()), max_size=40),
)
def test_it_never_leaves_early_and_leaves_at_last(keep_for, uptime, steps):
    """However often the device boots, and whenever it is asked."""
    elder = blue_green.advance_timer(BlueReplica(beside=2, version=1), keep_for, uptime)
    passed = 0.0
    for seconds, has_booted in steps:
        passed += seconds
        uptime = seconds if has_booted else uptime + seconds
        if elder.version:
            elder = blue_green.advance_timer(elder, keep_for, uptime)
        if not elder.version:
            assert passed >= keep_for - 1e-6
            return
    elder = blue_green.advance_timer(elder, keep_for, uptime) if elder.version else elder
    if elder.version:
        last = blue_green.expires_at(elder, keep_for)
        assert last is not None
        assert not blue_green.advance_timer(elder, keep_for, last + 1e-6).version
