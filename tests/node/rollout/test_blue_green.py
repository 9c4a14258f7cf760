"""Which revision is blue, and how long it stays after the promotion."""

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


def test_previous_revision_becomes_blue():
    behind = replace(NEW, version=4, previous=2, rollback=3)
    assert blue_green.choose_blue_replica(NEW, None) == BlueReplica(beside=2, version=1)
    assert blue_green.choose_blue_replica(behind, None) == BlueReplica(beside=4, version=2)


def test_moved_slot_gets_the_rollback_revision_as_blue():
    moved = replace(NEW, previous=0)
    assert blue_green.choose_blue_replica(moved, None) == BlueReplica(beside=2, version=1)
    assert blue_green.choose_blue_replica(replace(moved, rollback=0), None) == BlueReplica(beside=2)
    assert blue_green.choose_blue_replica(replace(moved, is_promoted=True), None) == BlueReplica(
        beside=2
    )


def test_late_device_keeps_blue_after_the_promotion():
    late = replace(NEW, is_promoted=True)
    assert blue_green.choose_blue_replica(late, None) == BlueReplica(beside=2, version=1)


def test_removed_blue_does_not_return():
    gone = BlueReplica(beside=2)
    assert blue_green.choose_blue_replica(replace(NEW, previous=2), gone) == gone


def test_blue_stays_if_green_is_superseded_before_promotion():
    third = GreenRevision(version=3, previous=2, rollback=1)
    waiting = BlueReplica(beside=2, version=1)
    assert blue_green.choose_blue_replica(third, waiting) == BlueReplica(beside=3, version=1)


@pytest.mark.parametrize(
    ("current", "changes"),
    [
        (BlueReplica(beside=2, version=1, since=5.0), {}),
        (BlueReplica(beside=2, version=1), {"was_promoted": True}),
        (BlueReplica(beside=2), {}),
        (None, {}),
    ],
)
def test_promoted_green_becomes_blue_when_superseded(current, changes):
    third = replace(GreenRevision(version=3, previous=2, rollback=2), **changes)
    assert blue_green.choose_blue_replica(third, current) == BlueReplica(beside=3, version=2)


def test_blue_needs_the_strategy_a_rollback_target_and_no_clash():
    signed = a.deployment(version=2, fallback=1, rollout=BLUE_GREEN)
    strict = a.workload(failover="strict")
    assert blue_green.keeps_old_replica(signed, a.workload(ports=(a.port(8081),)))
    assert not blue_green.keeps_old_replica(signed, strict)
    first = a.deployment(rollout=BLUE_GREEN)
    other = a.deployment(version=2, fallback=1, rollout=a.rollout())
    assert not blue_green.keeps_old_replica(first, a.workload())
    assert not blue_green.keeps_old_replica(other, a.workload())


def test_blue_is_removed_after_keep_for():
    began = blue_green.advance_removal_timer(BlueReplica(beside=2, version=1), KEEP_FOR, 50.0)
    assert began.is_removal_timer_running
    assert blue_green.old_replica_removal_time(began, KEEP_FOR) == 650.0
    assert blue_green.advance_removal_timer(began, KEEP_FOR, 60.0) == began
    assert blue_green.advance_removal_timer(began, KEEP_FOR, 650.0) == BlueReplica(beside=2)


def test_zero_keep_for_removes_blue_at_promotion():
    assert blue_green.advance_removal_timer(
        BlueReplica(beside=2, version=1), 0.0, 50.0
    ) == BlueReplica(beside=2)


def test_blue_has_no_expiry_before_promotion():
    assert blue_green.old_replica_removal_time(BlueReplica(beside=2, version=1), KEEP_FOR) is None
    assert blue_green.old_replica_removal_time(BlueReplica(beside=2), KEEP_FOR) is None


def test_saved_time_counts_after_a_reboot():
    began = blue_green.advance_removal_timer(BlueReplica(beside=2, version=1), KEEP_FOR, 5000.0)
    checkpoint = blue_green.advance_removal_timer(began, KEEP_FOR, 5300.0)
    assert (checkpoint.counted, checkpoint.since) == (300.0, 5300.0)
    booted = blue_green.advance_removal_timer(checkpoint, KEEP_FOR, 20.0)
    assert blue_green.old_replica_removal_time(booted, KEEP_FOR) == 300.0


@given(
    keep_for=st.floats(0.0, 5000.0),
    uptime=st.floats(0.0, 10_000.0),
    steps=st.lists(st.tuples(st.floats(0.0, 900.0), st.booleans()), max_size=40),
)
def test_blue_is_removed_eventually_but_never_early(keep_for, uptime, steps):
    blue = blue_green.advance_removal_timer(BlueReplica(beside=2, version=1), keep_for, uptime)
    passed = 0.0
    for seconds, has_booted in steps:
        passed += seconds
        uptime = seconds if has_booted else uptime + seconds
        if blue.version:
            blue = blue_green.advance_removal_timer(blue, keep_for, uptime)
        if not blue.version:
            assert passed >= keep_for - 1e-6
            return
    blue = blue_green.advance_removal_timer(blue, keep_for, uptime) if blue.version else blue
    if blue.version:
        last = blue_green.old_replica_removal_time(blue, keep_for)
        assert last is not None
        assert not blue_green.advance_removal_timer(blue, keep_for, last + 1e-6).version
