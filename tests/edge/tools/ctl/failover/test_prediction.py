"""Failover predictions in a plan, and that they match what devices do."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.model import MIB, Port, Resources
from edge.names import NodeName, Slot
from edge.placement import Held, Load, NodeView
from edge.placement.quorum import quorum_size
from edge.tools.ctl.failover import prediction
from edge.tools.ctl.failover.prediction import FailoverInput
from edge.tools.ctl.failover.takeovers import FailureSimulator, SiteSnapshot
from netmesh.view import MeshView, Peer
from node.desired.site_config import MovableReplica
from node.failover import takeover_order
from node.lease.holder import LeaseHolder
from node.lease.protocol import LeaseGranted
from tests.support import builders as a
from tests.support.call_count import count_calls
from tests.support.deploy_plans import failover_input, node


def predict_takeovers(site, lost):
    return FailureSimulator(site).takeovers(lost)


def describe(inputs):
    return tuple("; ".join(each.lines) for each in prediction.describe_failover(inputs))


def predicted(*names, **changes):
    """Return the only prediction for the workload."""
    (result,) = describe(failover_input(*names, **changes))
    return result


def test_failover_none_waits_for_its_device():
    assert "waits for it to return" in predicted("n1", "n2", "n3", failover="none")


def test_per_device_workload_does_not_fail_over():
    requested = a.deployment("web", workloads=(a.workload("web", every="*"),))
    places = {Slot("web/web@n1"): NodeName("n1")}
    result = describe(FailoverInput(deployment=requested, nodes=(node("n1"),), places=places))
    assert result == ("web: runs on every matching device, so it does not fail over",)


@pytest.mark.parametrize("slot", ["web/web@n2", "web/web.1"], ids=["per-device", "apart"])
def test_replica_in_the_place_of_an_earlier_revision_cannot_fail_over(slot):
    workloads = tuple(a.workload(name, failover="available") for name in ("db", "web"))
    inputs = FailoverInput(
        deployment=a.deployment("web", workloads=workloads, together=True),
        nodes=(node("n1"), node("n2")),
        places={Slot("web/db.1"): NodeName("n1"), Slot(slot): NodeName("n2")},
        colocated=frozenset({"web"}),
    )
    assert prediction.NO_FAILOVER_MESSAGE in describe(inputs)[1]


def test_single_device_site_cannot_fail_over():
    text = predicted("n1", node("n2", site="away"), failover="available")
    assert text == "web: cannot fail over: its site has only one device"


def test_available_on_two_devices_may_run_twice():
    """A failed device and a network split look the same."""
    text = predicted("n1", "n2", failover="available")
    assert "fails over to n2" in text
    assert "; warning: with only two devices" in text
    assert "both may run web until the split ends" in text


def test_available_on_five_devices_needs_three_connected():
    text = predicted("n1", "n2", "n3", "n4", "n5", failover="available")
    assert "needs 3 of 5 devices connected" in text


def test_strict_with_two_voters_does_not_fail_over():
    text = predicted("n1", "n2", failover="strict", voters=("n1", "n2"))
    assert "stops without failover if n1 or n2 goes down" in text
    assert "add a third voter (a witness) at home" in text


def test_strict_with_one_voter_names_it():
    text = predicted("n1", "n2", failover="strict", voters=("n2",))
    assert "stops if n2, the only quorum voter, goes down" in text


def test_strict_with_three_voters_fails_over_and_never_runs_twice():
    names = ("n1", "n2", "n3")
    text = predicted(*names, failover="strict", voters=names)
    assert "fails over to n" in text
    assert "needs 2 of 3 voters (n1, n2, n3)" in text
    assert "devices connected" not in text


def test_strict_without_voters_does_not_run():
    assert "`edgectl site voters`" in predicted("n1", "n2", failover="strict")


def test_cannot_fail_over_if_the_port_is_taken_everywhere():
    names, port = ("n1", "n2", "n3"), Port(host=8080, container=80)
    text = predicted(*names, places=names, failover="available", ports=(port,))
    assert text.startswith("web: cannot fail over: port 8080")
    assert "web/web.2 (n2)" in text
    assert "devices connected" not in text


def test_cannot_fail_over_without_enough_memory():
    small = node("n2", memory=128 * MIB)
    text = predicted("n1", small, failover="available", resources=Resources(memory=512 * MIB))
    assert "cannot fail over: needs 512 MiB, has 64 MiB free (n2)" in text


def test_other_deployments_reduce_the_free_memory():
    big = a.workload("big", resources=Resources(memory=800 * MIB))
    others = {Slot("big/big.1"): Held(node=NodeName("n2"), workload=big)}
    requested = Resources(memory=512 * MIB)
    text = predicted("n1", "n2", failover="available", resources=requested, others=others)
    assert "cannot fail over" in text


def test_unapproved_device_does_not_count():
    text = predicted("n1", node("n2", ready=False), failover="available")
    assert "only one device" in text


def view(site, lost):
    """Return what one of ``site`` devices sees when ``lost`` of the others are dead."""
    peers = {
        f"d{each}": Peer(
            device=f"d{each}", name=f"n{each}", state="dead" if each < lost else "alive"
        )
        for each in range(site - 1)
    }
    return MeshView(at=0.0, peers=peers)


@pytest.mark.parametrize("site", range(2, 8))
def test_min_connected_matches_the_isolation_guard(site):
    enough = prediction.min_devices_for_failover(site)
    assert takeover_order.network_partition_state(view(site, site - enough)) != "held"
    if enough > 1:
        assert takeover_order.network_partition_state(view(site, site - enough + 1)) == "held"


@pytest.mark.parametrize("count", range(1, 8))
def test_majority_matches_the_lease_protocol(count):
    voters = frozenset(f"v{each}" for each in range(count))
    needed = quorum_size(count)
    assert lease_with(needed, voters)
    assert not lease_with(needed - 1, voters)


def lease_with(promises, voters):
    """Return whether that many grants make a lease."""
    holder = LeaseHolder(me="x", slot=Slot("web/web.1"), term=1, lease=8.0)
    request = holder.next_request(1, 0.0)
    for each in sorted(voters)[:promises]:
        granted = LeaseGranted("web/web.1", 1, request.round)
        holder.receive(granted, each, voters, 0.1)
    return holder.valid_lease(0.2) is not None


def test_strict_with_few_voters_also_needs_half_of_the_site():
    names = tuple(f"n{each}" for each in range(1, 8))
    text = predicted(*names, failover="strict", voters=names[:3])
    assert text.endswith("; failover needs 4 of 7 devices connected")


def test_two_replicas_do_not_share_the_last_free_capacity():
    tight = node("n2", memory=700 * MIB)
    text = predicted(
        "n1",
        tight,
        places=("n1", "n1"),
        failover="available",
        resources=Resources(memory=400 * MIB),
    )
    assert "(web.1 → n2); web.2 cannot fail over: needs 400 MiB" in text


def test_each_of_many_sites_is_predicted():
    names = [node(f"n{each}", site=f"s{each}") for each in range(9)]
    places = [each.name for each in names]
    requested = failover_input(*names, places=places, failover="available")
    result = describe(requested)
    assert len(result) == 9
    assert result[0].startswith("web: at s0, cannot fail over")


def test_only_sites_with_strict_replicas_need_voters():
    away = node("n2", site="away")
    assert prediction.sites_with_strict_failover(failover_input("n1", away, failover="strict")) == {
        "home"
    }
    assert not prediction.sites_with_strict_failover(
        failover_input("n1", away, failover="available")
    )


def test_large_site_simulates_only_some_failures():
    """Simulating every device would take minutes."""
    names = [f"n{number}" for number in range(1, 1001)]
    text = predicted(*names, places=tuple(names), failover="available")
    assert "checked for 50 of 1000 devices" in text
    few = predicted(*names[:50], places=tuple(names[:50]), failover="available")
    assert "checked for" not in few


NAMES = ("n1", "n2", "n3", "n4")
WORKLOADS = (
    a.workload("small", replicas=4, failover="available"),
    a.workload("big", failover="strict", resources=Resources(memory=400 * MIB)),
    a.workload("web", failover="available", ports=(Port(host=80, container=80),)),
    a.workload("stays", failover="none", resources=Resources(memory=300 * MIB)),
)
REPLICAS = st.tuples(st.sampled_from(WORKLOADS), st.sampled_from(NAMES))


def site_of(spots, sizes):
    """Return a site with one slot for each (workload, device) pair."""
    views = [
        NodeView(name=NodeName(name), site="home", architecture="amd64", memory=size * MIB, cpus=4)
        for name, size in zip(NAMES, sizes, strict=True)
    ]
    running = {
        Slot(f"d/{work.name}.{at}"): Held(node=NodeName(name), workload=work)
        for at, (work, name) in enumerate(spots, 1)
    }
    ids = {NodeName(name): f"d-{name}" for name in NAMES}
    return SiteSnapshot(name="home", nodes=tuple(views), running=running, ids=ids, voters=())


def by_devices(site, lost):
    """Return slot → standby device, as `node.failover` computes it."""
    movable = {
        slot: MovableReplica(slot=slot, deployment="d", version=1, workload=held.workload)
        for slot, held in site.running.items()
        if held.workload.failover != "none"
    }
    holders = {slot: f"d-{site.running[slot].node}" for slot in movable}
    orphans = [slot for slot in sorted(movable) if holders[slot] == f"d-{lost}"]
    everything = {
        slot: MovableReplica(slot=slot, deployment="d", version=1, workload=held.workload)
        for slot, held in site.running.items()
    }
    carried = takeover_order.loads_by_device(
        {slot: f"d-{held.node}" for slot, held in site.running.items() if slot not in orphans},
        everything,
    )
    nodes = {f"d-{each.name}": each for each in site.nodes}
    result = {}
    for slot in orphans:
        alive = [each for each in nodes if each != f"d-{lost}"]
        order = takeover_order.rank_candidates(movable[slot], alive, nodes, carried, holders).order
        result[slot] = order[0].removeprefix("d-") if order else ""
        if order:
            holders[slot] = order[0]
            load = carried.setdefault(order[0], Load())
            load.add(slot, movable[slot].workload)
    return result


@given(
    st.lists(REPLICAS, max_size=8),
    st.tuples(*(st.sampled_from((300, 600, 1000)) for _ in NAMES)),
    st.sampled_from(NAMES),
)
def test_edgectl_and_devices_choose_the_same_standbys(spots, sizes, lost):
    site = site_of(spots, sizes)
    assert {way.slot: way.standby for way in predict_takeovers(site, NodeName(lost))} == by_devices(
        site, lost
    )


def test_failover_none_has_no_takeover():
    site = site_of([(WORKLOADS[3], "n1")], (1000,) * 4)
    assert predict_takeovers(site, NodeName("n1")) == ()


def test_per_site_workload_fails_over_within_its_site():
    requested = a.workload("web", every="site", failover="available")
    result = describe(
        FailoverInput(
            deployment=a.deployment("web", workloads=(requested,)),
            nodes=(node("n1"), node("n2"), node("s1", site="shop")),
            places={Slot("web/web~home"): NodeName("n1"), Slot("web/web~shop"): NodeName("s1")},
        )
    )
    home, shop = result
    assert home.startswith("web: at home, fails over to n2")
    assert shop == "web: at shop, cannot fail over: its site has only one device"


def test_colocated_workloads_fail_over_together():
    works = [
        a.workload(name, failover="available", resources=Resources(memory=600 * MIB))
        for name in ("db", "web")
    ]
    running = {
        Slot(f"shop/{each.name}.1"): Held(node=NodeName("n1"), workload=each) for each in works
    }
    nodes = (node("n1", memory=4096 * MIB), node("n2", memory=1024 * MIB))
    site = SiteSnapshot(name="home", nodes=nodes, running=running, ids={}, voters=())
    assert [each.standby for each in predict_takeovers(site, "n1")] == ["n2", ""]
    joined = msgspec.structs.replace(site, colocated=frozenset({"shop"}))
    assert [each.standby for each in predict_takeovers(joined, "n1")] == ["", ""]


@pytest.mark.parametrize("devices", [2, 20])
def test_work_grows_in_proportion_to_the_replicas(devices):
    names = [f"n{number}" for number in range(devices)]

    def calls(replicas):
        inputs = failover_input(*names, places=names * (replicas // devices), failover="available")
        return count_calls(lambda: prediction.describe_failover(inputs))

    assert calls(400) < 4.5 * calls(100)


@pytest.mark.parametrize(
    ("count", "expected"), [(1, "does not run"), (2, "cannot fail over"), (4, "fails over to")]
)
def test_a_lost_voter_counts_as_failed(count, expected):
    names = ("n1", "n2", "n3", "n4")
    inputs = failover_input(*names, voters=("d-1", *names[:count]), failover="strict")
    inputs = msgspec.structs.replace(inputs, lost_voters={"home": ["d-1"]})
    (line,) = prediction.describe_failover(inputs)
    assert expected in line.text
    assert "edgectl site voters home" in line.warning
