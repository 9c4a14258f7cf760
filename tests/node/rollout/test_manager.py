"""Rollouts on one device: state is saved before acting and survives restarts."""

from typing import Any

import msgspec
import pytest

from edge import envelope
from edge.errors import StoreError
from edge.rollout.shapes import Wave, Window
from edge.secrets import sealed_text
from node.desired.agent import Agent
from node.desired.site_decision import FailoverDecision
from node.rollout import bake_time
from tests.support import agents
from tests.support import builders as a
from tests.support.agents import ALONE, agent, assigned
from tests.support.baking_device import (
    OLD,
    SLOT,
    baking_agent,
    newest,
    report,
    sample,
    site_decision,
    versions,
)
from tests.support.file_limits import full_disk

folder = agents.folder
__all__ = ["folder"]
LATE = a.rollout(waves=(Wave(nodes=("n5",)), Wave(share=10_000)))
CANARY = a.Device("n5")


def events(node: Agent) -> list[str]:
    kinds = {"trial", "proved", "bad", "went back"}
    return [each.kind for each in node.journal.events if each.kind in kinds]


def test_new_revision_bakes_and_this_survives_a_restart(folder):
    node = baking_agent(folder)
    assert versions(node) == [2]
    assert node.rollouts.bake.state.watched
    assert events(node) == ["trial"]
    again = agent(folder)
    assert versions(again) == [2]
    assert again.rollouts.bake.state.watched
    assert node.device.store.deployment("web", 1) == OLD


def test_passed_revision_is_marked_as_baked(folder):
    node = baking_agent(folder)
    assert not node.replicas()[0].has_baked
    node.evaluate_rollout_health([sample()], 0.0)
    assert node.evaluate_rollout_health([sample()], 10.0).passed == (SLOT,)
    assert node.replicas()[0].has_baked
    assert agent(folder).replicas()[0].has_baked
    assert events(node) == ["trial", "proved"]


def test_failed_revision_is_rolled_back_and_reported(folder):
    node = baking_agent(folder)
    result = node.evaluate_rollout_health([sample(is_healthy=False, is_unhealthy=True)], 0.0)
    node.fail_revision(SLOT, result.failing[SLOT], "boom")
    assert versions(node) == versions(agent(folder)) == [1]
    (failure,) = report(node).failures
    assert failure.version == 2
    assert failure.sealed_log is not None
    key = a.OPERATOR_SEAL
    assert sealed_text.decrypt_text(failure.sealed_log, key.public, key) == "boom"
    assert b"boom" not in msgspec.json.encode(report(node))
    assert report(agent(folder)).failures == (failure,)
    assert events(node) == ["trial", "bad", "went back"]
    assert node.assigned[SLOT].version == 1


def test_hub_cannot_reassign_a_revision_that_failed_here(folder):
    node = baking_agent(folder)
    node.fail_revision(SLOT, "unhealthy", "")
    node.receive(envelope.bundle([assigned(node, a.place(SLOT, 1), seq=3)]))
    assert node.assigned[SLOT].version == 1
    other = a.place("web/web.2", 2)
    again_newest = assigned(node, a.place(SLOT, 2), other, seq=4)
    node.receive(envelope.bundle([again_newest]))
    assert node.assigned == {SLOT: a.place(SLOT, 1)}
    assert node.intake.refusals["assignment: out-of-limits"] == 1


def test_rollback_skips_a_target_that_failed_here(folder):
    node = baking_agent(folder)
    node.fail_revision(SLOT, "unhealthy", "")
    third = a.deployment(version=3, rollout=LATE, fallback=2)
    node.receive(envelope.bundle([a.signed(third)]))
    assert versions(node) == versions(agent(folder)) == [1]
    node.receive(envelope.bundle([*proof(version=3)]))
    named = assigned(node, a.place(SLOT, 3), seq=3)
    node.receive(envelope.bundle([named]))
    assert versions(node) == versions(agent(folder)) == [3]
    node.fail_revision(SLOT, "unhealthy", "")
    assert versions(node) == versions(agent(folder)) == [1]
    assert [each.version for each in report(node).failures] == [2, 3]


def test_superseded_revision_keeps_baking_while_it_runs(folder):
    node = baking_agent(folder)
    third = a.deployment(version=3, rollout=LATE, fallback=1)
    node.receive(envelope.bundle([a.signed(third)]))
    assert versions(node) == [2]
    result = node.evaluate_rollout_health([sample(is_healthy=False, is_unhealthy=True)], 0.0)
    node.fail_revision(SLOT, result.failing[SLOT], "")
    assert versions(node) == versions(agent(folder)) == [1]


def test_failed_revision_without_a_rollback_target_is_retried(folder):
    node = baking_agent(folder, fallback=0)
    node.fail_revision(SLOT, "unhealthy", "")
    assert versions(node) == [2]
    assert node.rollouts.bake.state.watched
    assert events(node) == ["trial", "bad"]


def test_rollback_revision_may_arrive_after_the_newest(folder):
    node = agent(folder)
    late = newest(rollout=LATE)
    node.receive(envelope.bundle([a.signed(late), assigned(node, a.place(SLOT, 1))]))
    assert versions(node) == []
    assert node.receive(envelope.bundle([a.signed(OLD)]))
    assert versions(node) == versions(agent(folder)) == [1]
    assert not node.receive(envelope.bundle([a.signed(OLD)]))
    again = agent(folder)
    both = [a.signed(OLD), a.signed(late)]
    assert not again.receive(envelope.bundle(both))


def test_passed_revision_cannot_be_marked_failed(folder):
    """It may pass while its log is being read."""
    node = baking_agent(folder)
    node.evaluate_rollout_health([sample()], 0.0)
    node.evaluate_rollout_health([sample()], 10.0)
    node.fail_revision(SLOT, "too late", "")
    assert versions(node) == [2]


def proof(*, version: int = 2, is_bad: bool = False) -> list[bytes]:
    """Return n5's report about a revision, with its membership documents."""
    failure = a.model.Failure(slot=SLOT, deployment="web", version=version)
    canary_report = a.report(
        CANARY,
        failures=(failure,) if is_bad else (),
        replicas=() if is_bad else (a.status("web/web.5", version, proved=True),),
    )
    voucher = a.voucher("v9", site="elsewhere")
    chain = (voucher, a.member(CANARY, voucher="v9"), canary_report)
    return [a.signed(each) for each in chain]


def test_later_wave_updates_on_a_health_proof(folder):
    node = baking_agent(folder, rollout=LATE)
    assert versions(node) == [1]
    assert node.intake.refusals["assignment: out-of-limits"] == 1
    assert node.receive(envelope.bundle(proof()))
    assert versions(node) == versions(agent(folder)) == [2]
    assert CANARY.id not in node.ledger.members
    assert not node.receive(envelope.bundle(proof()))


def test_rolls_back_on_another_devices_failure_report(folder):
    node = baking_agent(folder)
    back = assigned(node, a.place(SLOT, 1), seq=3)
    node.receive(envelope.bundle([back]))
    assert versions(node) == [2]
    node.receive(envelope.bundle([*proof(is_bad=True), back]))
    assert versions(node) == [1]
    assert events(node) == ["trial", "went back"]


def test_rolls_back_on_an_abort_even_after_a_restart(folder):
    node = baking_agent(folder)
    order = a.control(action="abort", target=2)
    node.receive(envelope.bundle([a.signed(order)]))
    again = agent(folder)
    assert versions(again) == [2]
    again.receive(envelope.bundle([assigned(again, a.place(SLOT, 1), seq=3)]))
    assert versions(again) == [1]


def test_three_restarts_during_bake_time_fail_the_revision(folder):
    baking_agent(folder).rollouts.mark_revision_started(SLOT, 2)
    for _ in range(bake_time.MAX_DAEMON_RESTARTS - 1):
        assert versions(agent(folder)) == [2]
    last = agent(folder)
    assert versions(last) == [1]
    assert report(last).failures


def test_restarts_during_the_pull_do_not_count(folder):
    baking_agent(folder)
    for _ in range(bake_time.MAX_DAEMON_RESTARTS):
        assert versions(agent(folder)) == [2]


def test_update_waits_for_its_window_and_prefetches(folder):
    shut = Window(opens="0 3 * * *", lasts=60.0)
    node = baking_agent(folder, rollout=a.rollout(window=shut))
    assert versions(node) == [1]
    assert [each.version for each in node.standby_replicas()] == [2]
    assert not node.apply_due_updates()
    assert not node.intake.refusals
    open_now = Window(opens="* * * * *", lasts=60.0)
    node.ledger.deployments["web"] = newest(rollout=a.rollout(window=open_now))
    assert node.apply_due_updates()
    assert versions(node) == [2]
    assert node.standby_replicas() == ()
    assert not node.apply_due_updates()


def test_clock_behind_the_time_floor_counts_as_unset(folder):
    """A board without a battery boots in 1970."""
    open_now = Window(opens="* * * * *", lasts=60.0)
    node = baking_agent(folder, rollout=a.rollout(window=open_now))
    assert versions(node) == [2]
    node.ledger.floor = a.NOW + 1
    assert node.rollouts.revision_change_conditions().at is None


def test_no_update_if_the_bake_state_cannot_be_saved(folder):
    node = agent(folder)
    node.receive(envelope.bundle([a.signed(OLD), assigned(node, a.place(SLOT))]))

    def full(file, _value):
        raise StoreError(f"cannot write {file.name}: no space left")

    node.device.store.state.save_if_changed = full
    second = [a.signed(newest()), assigned(node, a.place(SLOT, 2), seq=2)]
    node.receive(envelope.bundle(second))
    assert versions(node) == [1]
    assert not node.rollouts.bake.state.watched
    del node.device.store.state.save_if_changed
    assert node.retry_after_store_error()
    assert versions(node) == [2]


def test_full_disk_does_not_block_a_rollback(folder):
    """The failed revision may have filled it."""
    node = baking_agent(folder)
    with full_disk():
        node.fail_revision(SLOT, "unhealthy", "")
        assert versions(node) == [1]
    assert versions(agent(folder)) == [2]
    assert node.retry_after_store_error()
    assert versions(agent(folder)) == [1]


def test_restart_on_a_full_disk_keeps_baking(folder):
    baking_agent(folder)
    with full_disk():
        again = agent(folder)
        assert again.rollouts.bake.state.watched
        result = again.evaluate_rollout_health([sample(is_healthy=False, is_unhealthy=True)], 0.0)
        assert SLOT in result.failing
        again.fail_revision(SLOT, result.failing[SLOT], "")
        assert versions(again) == [1]


def test_failure_of_a_superseded_revision_does_not_affect_the_new_one(folder):
    node = baking_agent(folder)
    newer = a.deployment(version=3, rollout=a.rollout(), fallback=1)
    order = assigned(node, a.place(SLOT, 3), seq=3)
    node.receive(envelope.bundle([a.signed(newer), order]))
    node.fail_revision(SLOT, "unhealthy", "boom", 2)
    assert versions(node) == [3]
    assert report(node).failures == ()
    node.fail_revision(SLOT, "unhealthy", "boom", 3)
    assert [each.version for each in report(node).failures] == [3]


def test_unsaved_pass_counts_until_the_next_restart(folder):
    node = baking_agent(folder)
    node.evaluate_rollout_health([sample()], 0.0)
    with full_disk():
        assert node.evaluate_rollout_health([sample()], 10.0).passed
    assert node.replicas()[0].has_baked
    assert agent(folder).rollouts.bake.state.watched


@pytest.mark.parametrize("rotten", [b"", b"rotten", b"{}"])
def test_damaged_bake_state_restarts_the_bake_time(folder, rotten):
    baking_agent(folder)
    (folder / "trials.json").write_bytes(rotten)
    again = agent(folder)
    assert versions(again) == [2]
    assert again.rollouts.bake.state.watched
    assert not report(again).failures


def test_admitted_revision_survives_damaged_assigned_slots(folder):
    """Its health proof was only in memory."""
    node = baking_agent(folder, rollout=LATE)
    node.receive(envelope.bundle(proof()))
    (folder / "share.json").write_bytes(b"rotten")
    assert versions(agent(folder)) == [2]


def test_no_bake_state_is_written_without_rollouts(folder):
    node = agent(folder)
    node.receive(envelope.bundle([a.signed(OLD), assigned(node, a.place(SLOT))]))
    assert not (folder / "trials.json").exists()


def test_failure_survives_a_damaged_newest_revision(folder):
    node = baking_agent(folder)
    node.fail_revision(SLOT, "unhealthy", "")
    (folder / "documents" / "deployment+web.2.json").write_bytes(b"rotten")
    again = agent(folder)
    assert versions(again) == [1]
    again.receive(envelope.bundle([a.signed(newest())]))
    assert versions(again) == [1]


@pytest.mark.parametrize(("previous", "runs"), [(1, 1), (2, 2), (0, 2)])
def test_takeover_and_standby_use_the_previous_owners_revision(folder, previous, runs):
    workload = a.workload(failover="available")
    old = a.deployment(workloads=(workload,))
    node = agent(folder)
    node.receive(envelope.bundle([a.signed(old)]))
    node.receive(envelope.bundle([a.signed(newest(workloads=(workload,)))]))
    node.site_decision = site_decision(others=frozenset({SLOT}), versions={SLOT: previous})
    node.recompute_desired_state()
    assert versions(node) == []
    assert [each.version for each in node.standby_replicas()] == [runs]
    node.site_decision = site_decision(ours={SLOT: 2}, versions={SLOT: previous})
    node.recompute_desired_state()
    assert versions(node) == [runs]
    assert node.assigned_revision(SLOT) == runs
    assert node.assigned_revision("web/web.9") == 0
    assert bool(node.rollouts.bake.state.watched) is (runs == 2)


WAITS = FailoverDecision()
"""A site decision that permits no update."""


def awaiting_permit(folder, site: FailoverDecision, **changes: Any) -> Agent:
    """Return a device that runs revision 1 and is assigned a stop-first revision 2."""
    node = agent(folder)
    node.site_decision = site
    node.receive(envelope.bundle([a.signed(OLD), assigned(node, a.place(SLOT))]))
    second = newest(**{"rollout": a.rollout(order="stop-first")} | changes)
    order = assigned(node, a.place(SLOT, 2), seq=2)
    node.receive(envelope.bundle([a.signed(second), order]))
    return node


def test_update_waits_for_a_permit_and_prefetches(folder):
    node = awaiting_permit(folder, WAITS)
    assert versions(node) == [1]
    assert [each.version for each in node.standby_replicas()] == [2]
    assert not node.rollouts.bake.state.watched
    node.site_decision = ALONE
    node.recompute_desired_state()
    assert versions(node) == [2]
    assert node.standby_replicas() == ()
    assert events(node) == ["trial"]


def test_restarted_daemon_still_waits_for_a_permit(folder):
    awaiting_permit(folder, WAITS)
    again = agent(folder, WAITS)
    assert versions(again) == [1]
    again.site_decision = ALONE
    again.recompute_desired_state()
    assert versions(again) == [2]


def test_start_first_rollback_needs_a_permit(folder):
    """The newer replica stops before the older one starts."""
    node = awaiting_permit(folder, ALONE, rollout=a.rollout(order="start-first"))
    assert versions(node) == [2]
    node.site_decision = WAITS
    order = a.signed(a.control(action="abort", target=2))
    node.receive(envelope.bundle([order, assigned(node, a.place(SLOT, 1), seq=3)]))
    assert versions(node) == [2]
    node.site_decision = ALONE
    node.recompute_desired_state()
    assert versions(node) == [1]


def test_failed_revision_is_rolled_back_without_a_permit(folder):
    node = awaiting_permit(folder, ALONE)
    node.site_decision = WAITS
    node.fail_revision(SLOT, "unhealthy", "")
    assert versions(node) == [1]


def test_no_permit_is_needed_without_a_rollout(folder):
    node = awaiting_permit(folder, WAITS, rollout=None)
    assert versions(node) == [2]


def test_start_first_update_needs_no_permit(folder):
    node = awaiting_permit(folder, WAITS, rollout=a.rollout(order="start-first"))
    assert versions(node) == [2]
