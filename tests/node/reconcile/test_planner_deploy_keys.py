"""A workload with `deploy_keys` needs its image from the signed repository."""

import pytest

from node.containers.actions import Create, Pull, Start
from node.containers.replica import RuntimeSnapshot
from node.desired.observed import ObservedState
from node.reconcile.planner import PlannerInput, plan_container_actions
from tests.support.replicas import HOST, a_container, a_replica, a_workload, image, image_id

RELEASED = a_replica(workload=a_workload(deploy_keys=("ci",)))
KEY = f"{image().reference}@{image_id()}"


def plan(replicas, images, standbys=()):
    observed = PlannerInput(snapshot=RuntimeSnapshot(images=frozenset(images)), standbys=standbys)
    return plan_container_actions(replicas, observed, {}, HOST, 0.0)


@pytest.mark.parametrize(
    ("stored", "active", "standby"),
    [(image_id(), [Pull], [Pull]), (KEY, [Create, Start], [Create])],
)
def test_container_is_created_only_from_the_signed_repository(stored, active, standby):
    assert [type(each) for each in plan([RELEASED], [stored]).actions] == active
    assert [type(each) for each in plan([], [stored], (RELEASED,)).actions] == standby


def test_another_deployment_has_its_own_pull_of_the_same_id():
    chains = plan([RELEASED, a_replica("zoo/web.1")], []).chains
    assert {each.actions[0].key for each in chains} == {KEY, image_id()}
    assert len({each.key for each in chains}) == 2


@pytest.mark.parametrize("slot", ["web/web.1", "zoo/web.1"])
def test_only_its_own_container_makes_a_replica_ready(slot):
    containers = (a_container(a_replica(slot)),)
    observed = ObservedState(containers=containers, images=frozenset({image_id()}))
    assert observed.has_images(RELEASED, "amd64") == (slot == RELEASED.slot)
