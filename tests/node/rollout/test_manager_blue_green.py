"""A blue-green rollout on one device, through promotion, abort and restarts.

`node.rollout.blue_green` has the rules.
"""

from typing import Any

import pytest
from msgspec.structs import replace

from edge import envelope
from edge.rollout.shapes import Wave
from node.desired.agent import Agent
from tests.support import agents
from tests.support import builders as a
from tests.support.agents import agent, assigned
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
from tests.support.decisions import with_holds
from tests.support.file_limits import full_disk

folder = agents.folder
__all__ = ["folder"]
KEEP_FOR = 60.0
BLUE_GREEN = a.rollout(strategy="blue-green", waves=(Wave(share=10_000),), keep_for=KEEP_FOR)
GREEN = a.workload(ports=(a.port(8081),))


def blue_and_green(folder, **changes: Any) -> Agent:
    """Return a device that runs revision 1 as blue and revision 2 as green."""
    fields = {"rollout": BLUE_GREEN, "workloads": (GREEN,), **changes}
    return baking_agent(folder, **fields)


def blue_revisions(node: Agent) -> list[int]:
    return [each.version for each in node.blue_replicas()]


def pass_bake_time(node: Agent, version: int = 2) -> None:
    node.evaluate_rollout_health([sample(version)], 0.0)
    assert node.evaluate_rollout_health([sample(version)], 10.0).passed


def send_order(node: Agent, action: str, target: int = 2, version: int = 1) -> None:
    order = a.control(action=action, target=target, version=version)
    node.receive(envelope.bundle([a.signed(order)]))


def deploy_third(node: Agent, fallback: int, **changes: Any) -> None:
    fields = {"rollout": BLUE_GREEN, "fallback": fallback, "parent": "", **changes}
    newer = a.deployment(version=3, **fields)
    place = assigned(node, a.place(SLOT, 3), seq=3)
    node.receive(envelope.bundle([a.signed(newer), place]))


def test_blue_keeps_running_until_promotion(folder):
    node = blue_and_green(folder)
    assert (versions(node), blue_revisions(node)) == ([2], [1])
    pass_bake_time(node)
    node.rollouts.remove_expired_old_replicas(1e9)
    again = agent(folder)
    assert (versions(again), blue_revisions(again)) == ([2], [1])
    assert again.device.store.deployment("web", 1) == OLD


def test_blue_is_removed_keep_for_after_promotion(folder):
    node = blue_and_green(folder)
    pass_bake_time(node)
    send_order(node, "promote")
    node.rollouts.remove_expired_old_replicas(1000.0)
    assert (blue_revisions(node), node.rollouts.next_old_replica_expiry()) == (
        [1],
        1000.0 + KEEP_FOR,
    )
    node.rollouts.remove_expired_old_replicas(1000.0 + KEEP_FOR)
    assert (versions(node), blue_revisions(node)) == ([2], [])
    again = agent(folder)
    again.recompute_desired_state()
    assert (versions(again), blue_revisions(again)) == ([2], [])


def test_early_promotion_waits_for_the_bake_time(folder):
    node = blue_and_green(folder)
    send_order(node, "promote")
    node.rollouts.remove_expired_old_replicas(1000.0)
    node.rollouts.remove_expired_old_replicas(5000.0)
    assert blue_revisions(node) == [1]
    pass_bake_time(node)
    node.rollouts.remove_expired_old_replicas(5001.0)
    assert node.rollouts.next_old_replica_expiry() == 5001.0 + KEEP_FOR


def test_keep_for_timer_survives_a_restart(folder):
    node = blue_and_green(folder)
    pass_bake_time(node)
    send_order(node, "promote")
    node.rollouts.remove_expired_old_replicas(1000.0)
    again = agent(folder)
    assert again.rollouts.next_old_replica_expiry() == 1000.0 + KEEP_FOR
    again.rollouts.remove_expired_old_replicas(1000.0 + KEEP_FOR - 0.1)
    assert blue_revisions(again) == [1]


def test_failed_green_rolls_back_to_blue(folder):
    node = blue_and_green(folder)
    node.fail_revision(SLOT, "unhealthy", "")
    assert (versions(node), blue_revisions(node)) == ([1], [])
    assert report(node).failures


def test_abort_after_promotion_rolls_back_to_blue(folder):
    node = blue_and_green(folder)
    pass_bake_time(node)
    send_order(node, "promote")
    node.rollouts.remove_expired_old_replicas(1000.0)
    send_order(node, "abort", version=2)
    node.receive(envelope.bundle([assigned(node, a.place(SLOT, 1), seq=3)]))
    assert (versions(node), blue_revisions(node)) == ([1], [])


def test_newer_revision_before_promotion_keeps_the_original_blue(folder):
    node = blue_and_green(folder)
    pass_bake_time(node)
    deploy_third(node, fallback=1)
    assert (versions(node), blue_revisions(node)) == ([3], [1])
    node.fail_revision(SLOT, "unhealthy", "")
    assert versions(node) == [1]


def test_newer_revision_after_promotion_makes_green_the_blue(folder):
    node = blue_and_green(folder)
    pass_bake_time(node)
    send_order(node, "promote")
    node.rollouts.remove_expired_old_replicas(1000.0)
    deploy_third(node, fallback=2)
    assert (versions(node), blue_revisions(node)) == ([3], [2])
    again = agent(folder)
    assert (versions(again), blue_revisions(again)) == ([3], [2])


def test_missed_promotion_is_inferred_from_the_rollback_target(folder):
    node = blue_and_green(folder)
    pass_bake_time(node)
    deploy_third(node, fallback=2)
    assert (versions(node), blue_revisions(node)) == ([3], [2])


def test_unassigned_newer_revision_does_not_extend_keep_for(folder):
    node = blue_and_green(folder)
    pass_bake_time(node)
    send_order(node, "promote")
    node.rollouts.remove_expired_old_replicas(1000.0)
    newer = a.deployment(version=3, rollout=BLUE_GREEN, fallback=2)
    node.receive(envelope.bundle([a.signed(newer)]))
    assert (versions(node), blue_revisions(node)) == ([2], [1])
    assert node.rollouts.next_old_replica_expiry() == 1000.0 + KEEP_FOR
    node.rollouts.remove_expired_old_replicas(1000.0 + KEEP_FOR)
    assert blue_revisions(node) == []


def test_unassigned_newer_revision_changes_nothing(folder):
    node = blue_and_green(folder)
    newer = a.deployment(version=3, rollout=BLUE_GREEN, fallback=1)
    node.receive(envelope.bundle([a.signed(newer)]))
    assert (versions(node), blue_revisions(node)) == ([2], [1])


def test_newer_revision_with_another_strategy_removes_blue(folder):
    node = blue_and_green(folder)
    deploy_third(node, fallback=1, rollout=a.rollout(waves=(Wave(share=10_000),)))
    assert (versions(node), blue_revisions(node)) == ([3], [])


def test_full_disk_never_removes_blue_early(folder):
    node = blue_and_green(folder)
    pass_bake_time(node)
    send_order(node, "promote")
    with full_disk():
        node.rollouts.remove_expired_old_replicas(1000.0)
        node.rollouts.remove_expired_old_replicas(1000.0 + KEEP_FOR)
    assert blue_revisions(agent(folder)) == [1]


def test_blue_without_its_revision_is_not_desired(folder):
    node = blue_and_green(folder)
    assert blue_revisions(node) == [1]
    node.revisions = {}
    assert blue_revisions(node) == []


def test_blue_with_a_lost_document_is_left_running(folder):
    node = blue_and_green(folder)
    assert node.rollouts.old_replicas_missing_revision(node.assigned, node.revisions) == frozenset()
    (path,) = folder.rglob("deployment+web.1.json")
    path.unlink()
    again = agent(folder)
    assert (versions(again), blue_revisions(again)) == ([2], [])
    assert again.rollouts.old_replicas_missing_revision(again.assigned, again.revisions) == {
        (SLOT, 1)
    }


def test_moved_slot_gets_both_sides(folder):
    node = agent(folder)
    node.receive(envelope.bundle([a.signed(OLD)]))
    newer = newest(rollout=BLUE_GREEN, workloads=(GREEN,))
    place = assigned(node, a.place(SLOT, 2))
    node.receive(envelope.bundle([a.signed(newer), place]))
    assert (versions(node), blue_revisions(node)) == ([2], [1])


@pytest.mark.parametrize(("is_promoted", "blues"), [(False, [1]), (True, [])])
def test_taken_over_slot_gets_blue_only_before_promotion(folder, is_promoted, blues):
    workload = a.workload(failover="available")
    node = agent(folder)
    node.receive(envelope.bundle([a.signed(a.deployment(workloads=(workload,)))]))
    newer = newest(rollout=BLUE_GREEN, workloads=(workload,))
    node.receive(envelope.bundle([a.signed(newer)]))
    if is_promoted:
        send_order(node, "promote")
    order = site_decision(ours={SLOT: 2}, versions={SLOT: 2})
    node.site_decision = replace(order, waits={SLOT: "w"})
    node.recompute_desired_state()
    assert (versions(node), blue_revisions(node)) == ([2], blues)
    for replica in (*node.replicas(), *node.blue_replicas()):
        assert with_holds(replica, site=node.site_decision).waits_for == "w"
