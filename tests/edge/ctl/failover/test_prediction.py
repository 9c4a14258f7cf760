"""What a mode means on a site, told before it is signed, and true on the devices."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.ctl.failover import prediction
from edge.ctl.failover import voters as voters_of
from edge.ctl.failover.prediction import FailoverInput, SiteSnapshot, predict_takeovers
from edge.model import MIB, Port, Resources
from edge.names import NodeName, Slot
from edge.placement import Held, Load, NodeView
from netmesh.view import MeshView, Peer
from node.desired.site_config import MovableSlot
from node.failover import takeover_order
from node.lease.protocol import LeaseGranted, LeaseHolder
from tests.support import builders as a


def node(name, site="home", **changes):
    """Return a device with room for much."""
    facts = {"architecture": "amd64", "memory": 1024 * MIB, "cpus": 4}
    return NodeView(name=NodeName(name), site=site, **{**facts, **changes})


def outlook(*names, places=("n1",), voters=(), others=None, **workload):
    """Return a deployment ``web`` whose replicas are on ``places``."""
    asked = a.workload("web", replicas=len(places), **workload)
    return FailoverInput(
        deployment=a.deployment("web", workloads=(asked,)),
        nodes=tuple(each if isinstance(each, NodeView) else node(each) for each in names),
        places={Slot(f"web/web.{at}"): NodeName(name) for at, name in enumerate(places, 1)},
        others=others or {},
        voters={"home": tuple(voters)} if voters else {},
    )


def said(*names, **changes):
    """Return the one sentence about the workload."""
    (found,) = prediction.describe_failover(outlook(*names, **changes))
    return found


def test_none_stays_down():
    """Whatever the site."""
    assert "waits for that device" in said("n1", "n2", "n3", failover="none")


def test_every_moves_nowhere():
    """Its neighbours have one already."""
    asked = a.deployment("web", workloads=(a.workload("web", every="*"),))
    places = {Slot("web/web@n1"): NodeName("n1")}
    found = prediction.describe_failover(
        FailoverInput(deployment=asked, nodes=(node("n1"),), places=places)
    )
    assert found == ("web: runs on every matching device, so it does not fail over",)


def test_a_device_alone_has_no_neighbour():
    """Another site does not count."""
    text = said("n1", node("n2", site="away"), failover="available")
    assert text == "web: cannot fail over: its site has only one device"


def test_available_on_two_devices_may_run_twice():
    """A lost device and a cut line look the same from there."""
    text = said("n1", "n2", failover="available")
    assert "fails over to n2" in text
    assert "; warning: with only two devices" in text
    assert "both may run web until the split ends" in text


def test_available_on_five_devices_moves_where_three_are():
    """A device that reaches fewer takes nothing."""
    text = said("n1", "n2", "n3", "n4", "n5", failover="available")
    assert "needs 3 of 5 devices connected" in text


def test_strict_on_two_devices_does_not_move():
    """A majority of 2 is 2, and the copy that is left stops as well."""
    text = said("n1", "n2", failover="strict", voters=("n1", "n2"))
    assert "stops without failover if n1 or n2 goes down" in text
    assert "add a third voter (a witness) at home" in text


def test_strict_with_one_voter_names_it():
    """What is lost with it."""
    text = said("n1", "n2", failover="strict", voters=("n2",))
    assert "stops if n2, the only voter, goes down" in text


def test_strict_with_three_voters_moves_and_never_runs_twice():
    """While two of them reach each other."""
    names = ("n1", "n2", "n3")
    text = said(*names, failover="strict", voters=names)
    assert "fails over to n" in text
    assert "never runs twice, and needs 2 of 3 voters (n1, n2, n3)" in text
    assert "devices connected" not in text


def test_strict_without_voters_does_not_run():
    """And the command that names them is told."""
    assert "`edgectl site voters`" in said("n1", "n2", failover="strict")


def test_a_port_that_every_device_has_taken_leaves_nowhere_to_move():
    """The replica on each device holds it."""
    names, port = ("n1", "n2", "n3"), Port(host=8080, container=80)
    text = said(*names, places=names, failover="available", ports=(port,))
    assert text.startswith("web: cannot fail over: port 8080")
    assert "web/web.2 (n2)" in text
    assert "devices connected" not in text


def test_work_that_fits_on_one_device_only_has_nowhere_to_move():
    """The other one says how much it lacks."""
    small = node("n2", memory=128 * MIB)
    text = said("n1", small, failover="available", resources=Resources(memory=512 * MIB))
    assert "cannot fail over: needs 512 MiB, has 64 MiB free (n2)" in text


def test_what_runs_besides_takes_room_too():
    """Also a neighbour's workload that never moves."""
    big = a.workload("big", resources=Resources(memory=800 * MIB))
    others = {Slot("big/big.1"): Held(node=NodeName("n2"), workload=big)}
    asked = Resources(memory=512 * MIB)
    text = said("n1", "n2", failover="available", resources=asked, others=others)
    assert "cannot fail over" in text


def test_a_device_that_waits_for_approval_takes_nothing_and_counts_for_nothing():
    """It is no member of the site yet."""
    text = said("n1", node("n2", ready=False), failover="available")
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
def test_the_number_told_is_the_number_devices_brake_at(site):
    """One less than told takes nothing over."""
    enough = prediction.min_connected(site)
    assert takeover_order.isolation_state(view(site, site - enough)) != "held"
    if enough > 1:
        assert takeover_order.isolation_state(view(site, site - enough + 1)) == "held"


@pytest.mark.parametrize("count", range(1, 8))
def test_the_majority_told_is_the_one_leases_need(count):
    """One promise less is no lease."""
    voters = frozenset(f"v{each}" for each in range(count))
    needed = voters_of.majority(count)
    assert lease_with(needed, voters)
    assert not lease_with(needed - 1, voters)


def lease_with(promises, voters):
    """Return whether so many promises make a lease."""
    holder = LeaseHolder(me="x", slot=Slot("web/web.1"), term=1, lease=8.0)
    request = holder.next_request(1, 0.0)
    for each in sorted(voters)[:promises]:
        granted = LeaseGranted("web/web.1", 1, request.round)
        holder.receive(granted, each, voters, 0.1)
    return holder.held(0.2) is not None


def test_strict_with_few_voters_also_needs_half_of_the_site():
    """The brake holds for it too."""
    names = tuple(f"n{each}" for each in range(1, 8))
    text = said(*names, failover="strict", voters=names[:3])
    assert text.endswith("; failover needs 4 of 7 devices connected")


def test_two_replicas_of_one_device_do_not_share_the_last_place():
    """Each fits alone, both do not: what is lost together is placed together."""
    tight = node("n2", memory=700 * MIB)
    text = said(
        "n1",
        tight,
        places=("n1", "n1"),
        failover="available",
        resources=Resources(memory=400 * MIB),
    )
    assert "(web.1 → n2); web.2 cannot fail over: needs 400 MiB" in text


def test_a_fleet_of_many_sites_is_told_in_a_few_lines():
    """Each line names its site."""
    names = [node(f"n{each}", site=f"s{each}") for each in range(9)]
    places = [each.name for each in names]
    asked = outlook(*names, places=places, failover="available")
    found = prediction.describe_failover(asked)
    assert len(found) == 4
    assert found[0].startswith("web: at s0, cannot fail over")
    assert found[-1] == "web: likewise at 6 more sites"


def test_only_sites_of_strict_work_need_voters():
    """A site without any is not asked for some."""
    away = node("n2", site="away")
    assert prediction.strict_sites(outlook("n1", away, failover="strict")) == {"home"}
    assert not prediction.strict_sites(outlook("n1", away, failover="available"))


def test_a_site_of_a_thousand_is_told_by_a_few():
    """Trying to lose each of its devices would take minutes; it is said."""
    names = [f"n{number}" for number in range(1, 1001)]
    text = said(*names, places=tuple(names), failover="available")
    assert "checked for 50 of 1000 devices" in text
    few = said(*names[:50], places=tuple(names[:50]), failover="available")
    assert "checked for" not in few


NAMES = ("n1", "n2", "n3", "n4")
WORKS = (
    a.workload("small", replicas=4, failover="available"),
    a.workload("big", failover="strict", resources=Resources(memory=400 * MIB)),
    a.workload("web", failover="available", ports=(Port(host=80, container=80),)),
    a.workload("stays", failover="none", resources=Resources(memory=300 * MIB)),
)
SPOTS = st.tuples(st.sampled_from(WORKS), st.sampled_from(NAMES))


def site_of(spots, sizes):
    """Return a site with one slot for each spot."""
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
    """Return slot → taker as `node.failover` finds it, one slot after the other."""
    movable = {
        slot: MovableSlot(slot=slot, deployment="d", version=1, workload=held.workload)
        for slot, held in site.running.items()
        if held.workload.failover != "none"
    }
    holders = {slot: f"d-{site.running[slot].node}" for slot in movable}
    orphans = [slot for slot in sorted(movable) if holders[slot] == f"d-{lost}"]
    everything = {
        slot: MovableSlot(slot=slot, deployment="d", version=1, workload=held.workload)
        for slot, held in site.running.items()
    }
    carried = takeover_order.loads_by_device(
        {slot: f"d-{held.node}" for slot, held in site.running.items() if slot not in orphans},
        everything,
    )
    nodes = {f"d-{each.name}": each for each in site.nodes}
    found = {}
    for slot in orphans:
        alive = [each for each in nodes if each != f"d-{lost}"]
        order = takeover_order.rank_candidates(movable[slot], alive, nodes, carried, holders).order
        found[slot] = order[0].removeprefix("d-") if order else ""
        if order:
            holders[slot] = order[0]
            load = carried.setdefault(order[0], Load())
            load.add(slot, movable[slot].workload)
    return found


@given(
    st.lists(SPOTS, max_size=8),
    st.tuples(*(st.sampled_from((300, 600, 1000)) for _ in NAMES)),
    st.sampled_from(NAMES),
)
def test_edgectl_and_the_devices_name_the_same_takers(spots, sizes, lost):
    """Whatever runs where, whatever room there is."""
    site = site_of(spots, sizes)
    assert {way.slot: way.standby for way in predict_takeovers(site, NodeName(lost))} == by_devices(
        site, lost
    )


def test_what_does_not_move_is_no_way():
    """Mode none, and one replica on each device."""
    site = site_of([(WORKS[3], "n1")], (1000,) * 4)
    assert predict_takeovers(site, NodeName("n1")) == ()


def test_what_a_site_has_one_of_moves_inside_of_it():
    """Each site has a sentence of its own."""
    asked = a.workload("web", every="site", failover="available")
    found = prediction.describe_failover(
        FailoverInput(
            deployment=a.deployment("web", workloads=(asked,)),
            nodes=(node("n1"), node("n2"), node("s1", site="shop")),
            places={Slot("web/web~home"): NodeName("n1"), Slot("web/web~shop"): NodeName("s1")},
        )
    )
    home, shop = found
    assert home.startswith("web: at home, fails over to n2")
    assert shop == "web: at shop, cannot fail over: its site has only one device"


def test_what_is_together_moves_together():
    """Where there is room for one of them only, nothing moves."""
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
