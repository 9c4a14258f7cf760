"""The scheduler, by example; see test_placement_properties for its invariants."""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
import pytest

from edge import placement
from edge.documents import Deployment
from edge.model import MIB, Port, Resources, Serve, Workload
from edge.names import NodeName, SiteName, Slot
from edge.placement import Held, NodeView, Unmatched, Unplaced
from tests.support import builders

HTTP = Port(host=8080, container=80)
SQL = (Serve(port=5432),)
NOWHERE: Mapping[Slot, Held] = {}


def node(name: str, **changes: Any) -> NodeView:
    """Return a device with 1 GiB of memory."""
    fields: dict[str, Any] = {
        "name": NodeName(name),
        "site": SiteName("home"),
        "architecture": "amd64",
        "memory": 1024 * MIB,
        "cpus": 4,
    }
    return NodeView(**{**fields, **changes})


def deployment(name: str = "web", **fields: Any) -> Deployment:
    """Return a deployment of one workload of its own name."""
    return builders.deployment(name, workloads=(builders.workload(name, **fields),))


def at(workload: Workload, **places: str) -> dict[Slot, Held]:
    """Return the current placement of a workload's replicas: ``_1="n2"``."""
    return {
        Slot(f"{workload.name}/{workload.name}.{index.strip('_')}"): Held(
            node=NodeName(name), workload=workload
        )
        for index, name in places.items()
    }


def places(
    requests: Sequence[Deployment],
    nodes: Sequence[NodeView],
    current: Mapping[Slot, Held] = NOWHERE,
) -> dict[str, str]:
    """Return slot → device."""
    result = placement.assign(requests, nodes, current).places
    return {str(slot): str(name) for slot, name in result.items()}


THREE = [node("n1"), node("n2"), node("n3")]


def test_numbers_replicas_from_one_and_spreads_them() -> None:
    result = places([deployment(replicas=3)], THREE)
    assert result == {"web/web.1": "n1", "web/web.2": "n2", "web/web.3": "n3"}


def test_every_runs_on_each_device_with_the_label() -> None:
    nodes = [node("n1", labels={"role": "sensor"}), node("n2")]
    assert places([deployment(every="role=sensor")], nodes) == {"web/web@n1": "n1"}


def test_every_includes_a_device_that_is_not_reporting() -> None:
    silent = node("n1", reporting=False, architecture="", memory=0)
    assert places([deployment(every="*")], [silent]) == {"web/web@n1": "n1"}


def test_per_device_replicas_are_placed_before_numbered_ones() -> None:
    web, each = deployment(ports=(HTTP,)), deployment("z", every="x=1", ports=(HTTP,))
    nodes = [node("n1", labels={"x": "1"}), node("n2")]
    assert places([web, each], nodes) == {"web/web.1": "n2", "z/z@n1": "n1"}


def test_an_unplaced_per_device_slot_has_only_its_devices_reason() -> None:
    nodes = [node("n1", scheduling="drained"), node("n2")]
    result = placement.assign([deployment(every="*")], nodes, {})
    assert result.unplaced == (
        Unplaced(slot=Slot("web/web@n1"), reasons={NodeName("n1"): "is drained"}),
    )


def test_reports_a_label_that_matches_no_device() -> None:
    result = placement.assign([deployment(every="role=x")], [node("n1")], {})
    reasons = {NodeName("n1"): "needs label role=x"}
    assert result.unmatched == (Unmatched(deployment="web", workload="web", reasons=reasons),)


def test_a_host_port_allows_one_replica_per_device() -> None:
    result = placement.assign([deployment(replicas=4, ports=(HTTP,))], THREE, {})
    assert set(result.places.values()) == {"n1", "n2", "n3"}
    (missing,) = result.unplaced
    assert missing.slot == "web/web.4"
    assert missing.reasons[NodeName("n1")] == "port 8080/tcp is taken by web/web.1"


def test_a_placed_replica_stays_even_if_another_device_is_better() -> None:
    web = deployment(replicas=2)
    current = at(web.workloads[0], _1="n1", _2="n1")
    assert places([web], THREE, current) == {"web/web.1": "n1", "web/web.2": "n1"}


@pytest.mark.parametrize(
    ("change", "device"),
    [
        ({"scheduling": "cordoned"}, "n1"),
        ({"reporting": False}, "n1"),
        ({"scheduling": "drained"}, "n2"),
        ({"ready": False}, "n2"),
    ],
)
def test_draining_moves_a_replica_but_a_cordon_or_silence_does_not(
    change: dict[str, Any], device: str
) -> None:
    web = deployment()
    current = at(web.workloads[0], _1="n1")
    nodes = [node("n1", **change), node("n2")]
    assert places([web], nodes, current) == {"web/web.1": device}


def test_moves_replicas_off_a_removed_device() -> None:
    web = deployment()
    current = at(web.workloads[0], _1="gone")
    assert places([web], [node("n2")], current) == {"web/web.1": "n2"}


def test_scaling_down_drops_the_highest_numbers() -> None:
    three = builders.workload("web", replicas=3)
    current = at(three, _1="n3", _2="n2", _3="n1")
    assert places([deployment(replicas=1)], THREE, current) == {"web/web.1": "n3"}


def test_a_new_revision_never_evicts_another_workload() -> None:
    """``a`` outgrows the device that it shares with ``z``, so ``a`` moves."""
    old = builders.workload("a", resources=Resources(memory=400 * MIB))
    new = deployment("a", resources=Resources(memory=600 * MIB))
    other = deployment("z", resources=Resources(memory=500 * MIB))
    current = {**at(old, _1="n1"), **at(other.workloads[0], _1="n1")}
    result = places([new, other], THREE, current)
    assert result == {"a/a.1": "n2", "z/z.1": "n1"}


def test_a_new_revision_keeps_its_device_and_port() -> None:
    old = builders.workload("web", ports=(HTTP,))
    new = msgspec.structs.replace(old, env={"A": "1"})
    web = builders.deployment("web", workloads=(new,))
    nodes = [node("n1", ports=(HTTP,)), node("n2")]
    assert places([web], nodes, at(old, _1="n1")) == {"web/web.1": "n1"}


def test_deployments_outside_the_request_keep_their_resources() -> None:
    other = builders.workload("other", ports=(HTTP,))
    result = places([deployment(ports=(HTTP,))], THREE, at(other, _1="n1"))
    assert result == {"web/web.1": "n2"}


def test_a_removed_replica_frees_its_port() -> None:
    old = builders.workload("old", ports=(HTTP,))
    current = {Slot("web/old.1"): Held(node=NodeName("n1"), workload=old)}
    web = deployment(ports=(HTTP,))
    assert places([web], [node("n1")], current) == {"web/web.1": "n1"}


def test_a_per_device_slot_on_the_wrong_device_is_corrected() -> None:
    web = deployment(every="*")
    held = Held(node=NodeName("n2"), workload=web.workloads[0])
    assert places([web], [node("n1")], {Slot("web/web@n1"): held}) == {"web/web@n1": "n1"}


def test_an_evicted_per_device_slot_reports_the_real_reason() -> None:
    """The cordon alone would let it stay."""
    old = builders.workload("web", every="*")
    new = deployment(every="*", devices=("/dev/video9",))
    current = {Slot("web/web@n1"): Held(node=NodeName("n1"), workload=old)}
    cordoned = node("n1", scheduling="cordoned")
    (missing,) = placement.assign([new], [cordoned], current).unplaced
    assert missing.reasons == {"n1": "has no /dev/video9"}


def test_explain_groups_devices_by_reason() -> None:
    reasons = {NodeName(f"n{index}"): "is drained" for index in range(1, 7)}
    reasons[NodeName("n7")] = "is cordoned"
    text = placement.explain(Unplaced(slot=Slot("web/web.1"), reasons=reasons))
    assert text == ("cannot place web/web.1: is drained (n1, n2, n3 and 3 more); is cordoned (n7)")


def test_explain_reports_an_empty_fleet() -> None:
    unmatched = Unmatched(deployment="web", workload="reader", reasons={})
    text = placement.explain(unmatched)
    assert text == "cannot place web/reader: the fleet has no devices yet"


def test_held_omits_slots_of_unknown_workloads() -> None:
    web = deployment()
    result = placement.held(
        [web], {Slot("web/web.1"): NodeName("n1"), Slot("x/x@n1"): NodeName("n1")}
    )
    assert result == {"web/web.1": Held(node=NodeName("n1"), workload=web.workloads[0])}


def test_an_old_device_gets_no_new_replica_of_a_deployment_it_cannot_read() -> None:
    """All workloads are in one document; replicas that already run there stay."""
    plain, serving = builders.workload("web"), builders.workload("db", serves=SQL)
    shop = builders.deployment("shop", workloads=(plain, serving))
    old, new = node("n1", schema=5), node("n2", schema=6)
    assert places([shop], [old, new]) == {"shop/db.1": "n2", "shop/web.1": "n2"}
    (why, _) = placement.assign([shop], [old], NOWHERE).unplaced
    assert why.reasons == {"n1": "its edge-node is too old for `serves`: upgrade it"}
    held = {Slot("shop/web.1"): Held(node=NodeName("n1"), workload=plain)}
    assert places([shop], [old, new], held)["shop/web.1"] == "n1"
    assert places([deployment()], [old]) == {"web/web.1": "n1"}


def test_every_site_places_one_replica_on_each_sites_best_device() -> None:
    shop = [node("n3", site="shop"), node("n4", site="shop", labels={"disk": "ssd"})]
    request = deployment(every="site", prefer={"disk": "ssd"})
    result = places([request], [*THREE, *shop])
    assert result == {"web/web~home": "n1", "web/web~shop": "n4"}


def test_a_site_without_an_eligible_device_is_explained() -> None:
    gateway = node("n1", labels={"role": "gateway"})
    request = deployment(every="site", require={"role": "gateway"})
    result = placement.assign([request], [gateway, node("n2", site="shop")], NOWHERE)
    assert result.places == {"web/web~home": "n1"}
    (missing,) = result.unplaced
    expected = "cannot place web/web~shop: needs label role=gateway (n2)"
    assert placement.explain(missing) == expected


def test_excluded_and_empty_sites_get_no_slot() -> None:
    request = deployment(every="site", sites=("shop", "later"))
    assert places([request], [*THREE, node("n4", site="shop")]) == {"web/web~shop": "n4"}
    result = placement.assign([request], THREE, NOWHERE)
    (missing,) = result.unmatched
    assert "site home is not among later, shop" in placement.explain(missing)


def test_a_site_gets_no_slot_until_a_device_is_approved() -> None:
    result = placement.assign(
        [deployment(every="site")], [node("n1"), node("n2", site="shop", ready=False)], NOWHERE
    )
    assert (result.places, result.unplaced) == ({"web/web~home": "n1"}, ())


def test_a_per_site_replica_does_not_follow_its_device_to_another_site() -> None:
    (web,) = (request := deployment(every="site")).workloads
    held = {Slot("web/web~home"): Held(node=NodeName("n1"), workload=web)}
    moved = [node("n1", site="shop"), node("n2"), node("n3")]
    result = places([request], moved, held)
    assert result == {"web/web~home": "n2", "web/web~shop": "n1"}


def shop(**changes: Any) -> Deployment:
    """Return a co-located web server and database; ``changes`` apply to the database."""
    db = builders.workload("db", **changes)
    web = builders.workload("web", prefer={"disk": "ssd"})
    return builders.deployment("shop", workloads=(db, web), together=True)


def test_colocated_workloads_go_where_all_of_them_fit() -> None:
    nodes = [node("n1", labels={"disk": "ssd"}), node("n2", memory=2048 * MIB)]
    request = shop(resources=Resources(memory=1200 * MIB))
    assert places([request], nodes) == {"shop/db.1": "n2", "shop/web.1": "n2"}
    assert places([shop()], nodes) == {"shop/db.1": "n1", "shop/web.1": "n1"}


def test_the_reason_names_the_colocated_workload_that_does_not_fit() -> None:
    nodes = [node("n1"), node("n2", scheduling="drained")]
    request = shop(require={"disk": "ssd"})
    result = placement.assign([request], nodes, NOWHERE)
    assert [placement.explain(each) for each in result.unplaced] == [
        f"cannot place shop/{name}.1: db: needs label disk=ssd (n1, n2)" for name in ("db", "web")
    ]
    result = placement.assign([shop()], nodes[1:], NOWHERE)
    assert all("1: is drained (n2)" in placement.explain(e) for e in result.unplaced)


def test_a_new_colocated_workload_joins_the_others() -> None:
    db, web = (request := shop()).workloads
    held = {
        Slot("shop/db.1"): Held(node=NodeName("n2"), workload=db),
        Slot("shop/web.1"): Held(node=NodeName("n2"), workload=web),
    }
    more = (*request.workloads, builders.workload("api"))
    result = places([msgspec.structs.replace(request, workloads=more)], THREE, held)
    assert set(result.values()) == {"n2"}


def test_a_drained_device_is_the_subject_of_its_own_replicas_reason() -> None:
    result = placement.assign([deployment(every="*")], [node("n1", scheduling="drained")], {})
    assert "n1 is drained" in placement.explain(result.unplaced[0])
