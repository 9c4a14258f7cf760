"""Older replicas keep their names, ports and permissions, and updated ones lose them."""

import pytest
from msgspec.structs import replace

from edge.documents import Plan, PlanSlot
from edge.model import Port, Serve
from edge.services import policy
from node.desired.observed import ObservedState
from node.desired.site_decision import FailoverDecision
from node.network import peers, policy_view
from node.rollout.limits import ReplicaOwnership
from tests.support import agents
from tests.support import builders as a
from tests.support.agents import agent
from tests.support.replicas import a_container
from tests.support.services import SQL

folder = agents.folder
__all__ = ["folder"]

API = a.workload("api")
STORE = a.workload("store", serves=SQL)
PG = a.workload("pg", serves=SQL)
PUBLISHED = replace(API, publish="site", ports=(Port(host=8080, container=80),))


@pytest.fixture
def device(folder):
    return agent(folder)


def deploy(device, *revisions, fallback=1):
    for version, workloads in enumerate(revisions, 1):
        revision = a.deployment("park", version, workloads=workloads, fallback=fallback)
        device.ledger.deployments["park"] = device.revisions["park", version] = revision


def run(device, **versions):
    places = (a.place(f"park/{name}.1", version) for name, version in versions.items())
    device.assigned = {each.slot: each for each in places}


def resolve(device, deployment="park"):
    """Return the short names that ``api`` may call, with their workloads."""
    deployments = policy_view.build_view(device).for_caller(deployment, "api")
    records = policy.reachable_services(deployments, deployment, "api")
    return {each.name: each.service.workload for each in records if "." not in each.name}


def site_ports(device):
    deployments = policy_view.build_view(device).deployments
    return peers.site_wide_ports(device.ledger, device.ledger.me, deployments)


def test_a_caller_keeps_a_removed_name_until_its_own_update(device):
    deploy(device, (API, STORE), (API, PG))
    run(device, api=1)
    assert "store" in resolve(device)
    run(device, api=2, store=1)
    assert "store" not in resolve(device)


def test_a_superseded_revision_counts_but_an_unused_rollback_target_does_not(device):
    deploy(device, (API, STORE), (API, PG), (API,))
    run(device, api=2)
    assert resolve(device) == {"pg": "pg"}


def test_a_revision_without_a_rollout_closes_at_once(device):
    deploy(device, (PUBLISHED, STORE), (API,), fallback=0)
    run(device, api=1, store=1)
    assert not resolve(device)
    assert not site_ports(device)


@pytest.mark.parametrize(("present", "version"), [("store", 1), ("pg", 2)])
def test_a_shared_name_leads_to_the_workload_that_is_present(device, present, version):
    old = replace(STORE, aliases=("db", "pg"))
    deploy(device, (API, old), (API, replace(PG, aliases=("db", "store"))))
    run(device, api=1, **{present: version})
    assert resolve(device) == dict.fromkeys(("db", "pg", "store"), present)


@pytest.mark.parametrize(("version", "ports"), [(1, {5432, 5433}), (2, {5433})])
def test_a_service_closes_with_its_own_update(device, version, ports):
    closed = replace(STORE, serves=(Serve(port=5433),), internal=True)
    deploy(device, (API, STORE), (API, closed))
    run(device, api=1, store=version)
    store = policy.find_workload(policy_view.build_view(device).deployments, "park/store")
    assert {each.port for each in store.serves} == ports
    assert store.internal == (version == 2)


def test_a_neighbours_record_keeps_a_port_open_but_the_hubs_plan_does_not(device):
    deploy(device, (PUBLISHED,), (API,))
    slot = PlanSlot(slot="park/api.2", node="n2", device=a.Device("n2").id, version=1, term=1)
    device.ledger.others[Plan] = {"home": a.plan(slots=(slot,))}
    assert device.ledger.plan_slots
    assert not site_ports(device)
    device.site_decision = FailoverDecision(ownership=ReplicaOwnership(recorded={slot.slot: 1}))
    assert site_ports(device)
    run(device, api=2)
    assert not site_ports(device)


@pytest.mark.parametrize("updated", [STORE, PG])
def test_a_removal_from_accepts_applies_at_once(device, updated):
    caller = replace(API, calls=("park/store",))
    device.ledger.deployments["bi"] = a.deployment("bi", workloads=(caller,))
    run(device, store=1)
    for accepts in (("bi/api",), ()):
        deploy(device, (replace(STORE, accepts=("bi/api",)),), (replace(updated, accepts=accepts),))
        assert bool(resolve(device, "bi")) == bool(accepts)


@pytest.mark.parametrize(("old", "is_reachable"), [("a", True), ("b", False)])
def test_networks_connect_only_what_one_revision_connects(device, old, is_reachable):
    first = (replace(API, networks=("a",)), replace(STORE, networks=(old,)))
    deploy(device, first, (replace(API, networks=("b",)), replace(STORE, networks=("a",))))
    run(device, api=1, store=1)
    assert ("store" in resolve(device)) == is_reachable


@pytest.mark.parametrize("env", [{}, {"DB": "pg"}])
def test_an_old_container_counts_unless_the_update_reuses_it(device, env):
    deploy(device, (API, STORE), (replace(API, env=env), PG))
    run(device, api=1)
    device.observed = ObservedState(containers=(a_container(device.replica("park/api.1")),))
    run(device, api=2)
    bake = device.rollouts.bake
    bake.state = replace(bake.state, before={"park/api.1": 1})
    assert ("store" in resolve(device)) == bool(env)
