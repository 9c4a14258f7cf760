"""Invariants of the scheduler, over small fleets with many resource conflicts."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import msgspec
from hypothesis import given
from hypothesis import strategies as st

from edge import placement
from edge.documents import Deployment
from edge.model import MIB, Port, Resources, Workload
from edge.names import NodeName, SiteName, Slot, deployment_of, parts_of
from edge.placement import Ask, Held, Load, NodeView, Placement, views
from tests.support import builders

SITES = st.sampled_from([SiteName("a"), SiteName("b")])
LABELS = st.dictionaries(st.sampled_from("xy"), st.sampled_from("01"), max_size=2)
PORTS = st.lists(
    st.builds(Port, host=st.sampled_from([80, 81]), container=st.just(80)), max_size=1
).map(tuple)
RESOURCES = st.builds(
    Resources,
    memory=st.sampled_from([0, 100 * MIB, 400 * MIB]),
    cpus=st.sampled_from([0.0, 0.5, 2.0]),
)
DEVICES = st.sampled_from([(), ("/dev/x",)])


@st.composite
def counts(draw: st.DrawFn) -> dict[str, Any]:
    """Return the ``every`` and ``replicas`` fields of a workload."""
    every = draw(st.sampled_from(["", "", "*", "x=1", "site"]))
    return {"every": every, "replicas": 0 if every else draw(st.integers(0, 4))}


@st.composite
def workloads(draw: st.DrawFn, name: str, count: dict[str, Any]) -> Workload:
    """Return a workload with random constraints."""
    secret = draw(st.booleans())
    return builders.workload(
        name,
        **count,
        require=draw(st.just({}) | LABELS),
        prefer=draw(LABELS),
        sites=draw(st.sampled_from([(), ("a",), ("a", "b")])),
        ports=draw(PORTS),
        resources=draw(RESOURCES),
        devices=draw(DEVICES),
        secrets={"key": "/run/s/key"} if secret else {},
    )


@st.composite
def deployments(draw: st.DrawFn) -> list[Deployment]:
    """Return up to three deployments of up to two workloads, some of them together."""
    result = []
    for name in draw(st.sampled_from([("a",), ("a", "b"), ("a", "b", "c")])):
        together, count = draw(st.booleans()), draw(counts())
        more = {"replicas": 0 if count["every"] else draw(st.integers(0, 2))}
        members = tuple(
            draw(workloads(each, draw(st.sampled_from([count, count | more]))))
            if together
            else draw(workloads(each, draw(counts())))
            for each in draw(st.sampled_from([("w",), ("v", "w")]))
        )
        result.append(builders.deployment(name, workloads=members, together=together))
    return result


@st.composite
def fleets(draw: st.DrawFn) -> list[NodeView]:
    """Return up to five devices in all states."""
    return [
        NodeView(
            name=NodeName(f"n{index}"),
            site=draw(SITES),
            labels=draw(LABELS),
            scheduling=draw(st.sampled_from(["active", "active", "cordoned", "drained"])),
            ready=draw(st.sampled_from([True, True, False])),
            reporting=draw(st.sampled_from([True, True, False])),
            architecture=draw(st.sampled_from(["amd64", "arm64", "riscv64", ""])),
            memory=draw(st.sampled_from([256, 512, 1024])) * MIB,
            cpus=draw(st.integers(1, 2)),
            devices=draw(DEVICES),
            ports=draw(PORTS),
            sealed=draw(st.sampled_from([frozenset(), frozenset({"a/key", "b/key"})])),
        )
        for index in range(draw(st.integers(0, 5)))
    ]


@dataclass(frozen=True, slots=True, kw_only=True)
class Scenario:
    """A previous placement, a changed request and the resulting placement."""

    before: Placement
    current: Mapping[Slot, Held]
    requests: list[Deployment]
    nodes: list[NodeView]
    after: Placement


@st.composite
def scenarios(draw: st.DrawFn) -> Scenario:
    """Return a fleet that was placed once and is placed again after changes."""
    first, nodes = draw(deployments()), draw(fleets())
    before = placement.assign(first, nodes, {})
    current = placement.held(first, before.places)
    requests = draw(st.just(first) | deployments())
    nodes = draw(st.just(nodes) | fleets())
    after = placement.assign(requests, nodes, current)
    return Scenario(before=before, current=current, requests=requests, nodes=nodes, after=after)


def expected_slots(scenario: Scenario) -> dict[str, tuple[str, Workload]]:
    """Return every slot there should be, with its workload, spelled out."""
    result: dict[str, tuple[str, Workload]] = {}
    for request in scenario.requests:
        for workload in request.workloads:
            alike = request.workloads if request.together else (workload,)
            base = f"{request.name}/{workload.name}"
            names = [f"{base}.{index + 1}" for index in range(workload.replicas)]
            if workload.every == "site":
                sites = {node.site for node in scenario.nodes if node.ready}
                for each in alike:
                    sites &= set(each.sites) or sites
                names = [f"{base}~{site}" for site in sites]
            elif workload.every:
                names = [
                    f"{base}@{node.name}"
                    for node in scenario.nodes
                    if not any(
                        placement.eligible(each, site=node.site, labels=node.labels)
                        for each in alike
                    )
                ]
            result |= dict.fromkeys(names, (request.name, workload))
    return result


def is_other(scenario: Scenario, slot: str) -> bool:
    """Return whether a slot belongs to a deployment outside the request."""
    return slot.partition("/")[0] not in {request.name for request in scenario.requests}


def final_placement(scenario: Scenario) -> dict[Slot, Held]:
    """Return the current placement after the result has been applied."""
    others = {slot: held for slot, held in scenario.current.items() if is_other(scenario, slot)}
    return {**others, **placement.held(scenario.requests, scenario.after.places)}


def load_without(scenario: Scenario, slot: str, name: str) -> Load:
    """Return a device's load from all other slots, including those outside the request."""
    load = Load()
    for other, device in scenario.after.places.items():
        if device == name and other != slot:
            load.add(other, expected_slots(scenario)[other][1])
    for other, held in scenario.current.items():
        if held.node == name and is_other(scenario, other):
            load.add(other, held.workload)
    return load


@given(scenarios())
def test_every_slot_is_either_placed_or_explained(scenario: Scenario) -> None:
    placed = set(scenario.after.places)
    explained = {each.slot for each in scenario.after.unplaced}
    assert placed | explained == set(expected_slots(scenario))
    assert not placed & explained


@given(scenarios())
def test_an_unplaced_slot_has_a_reason_for_each_candidate_device(scenario: Scenario) -> None:
    for each in scenario.after.unplaced:
        _, mark, place = parts_of(each.slot)
        assert set(each.reasons) == {
            node.name
            for node in scenario.nodes
            if place in {"@": {node.name}, "~": {node.site}}.get(mark, {place})
        }
        assert all(each.reasons.values())
        assert placement.explain(each).startswith(f"cannot place {each.slot}: ")


@given(scenarios())
def test_a_placed_slot_passes_every_filter(scenario: Scenario) -> None:
    views_of = {node.name: node for node in scenario.nodes}
    for slot, name in scenario.after.places.items():
        request, workload = expected_slots(scenario)[slot]
        held = scenario.current.get(slot)
        was = held.workload if held and held.node == name else None
        ask = Ask(deployment=request, workload=workload, was=was)
        load = load_without(scenario, slot, name)
        assert placement.reason(ask, views_of[name], load) is None


@given(scenarios())
def test_a_per_site_replica_stays_at_its_site(scenario: Scenario) -> None:
    site_of = {node.name: node.site for node in scenario.nodes}
    for slot, name in scenario.after.places.items():
        _, mark, site = parts_of(slot)
        assert mark != "~" or site_of[name] == site


@given(scenarios())
def test_colocated_replicas_share_one_device_or_are_all_unplaced(scenario: Scenario) -> None:
    for request in scenario.requests:
        nodes: dict[tuple[str, ...], list[NodeName | None]] = {}
        for slot, (name, _) in expected_slots(scenario).items():
            if request.together and name == request.name:
                _, mark, where = parts_of(slot)
                place = nodes.setdefault((mark, "" if mark == "." else where), [])
                place.append(scenario.after.places.get(Slot(slot)))
        assert all(len(set(result)) == 1 for result in nodes.values())


@given(scenarios())
def test_no_host_port_is_used_twice_on_a_device(scenario: Scenario) -> None:
    taken = [
        (name, port.host)
        for slot, name in scenario.after.places.items()
        for port in expected_slots(scenario)[slot][1].ports
    ]
    assert len(taken) == len(set(taken))


@given(deployments(), fleets())
def test_memory_is_not_overcommitted(requests: list[Deployment], nodes: list[NodeView]) -> None:
    result = placement.assign(requests, nodes, {})
    held = placement.held(requests, result.places)
    for each in nodes:
        memory = sum(
            one.workload.resources.memory for one in held.values() if one.node == each.name
        )
        room = each.memory - views.SYSTEM_RESERVED_MEMORY
        assert not each.is_known or memory <= room


@given(scenarios(), st.randoms())
def test_the_input_order_does_not_matter(scenario: Scenario, random: Any) -> None:
    requests = [
        msgspec.structs.replace(
            request, workloads=tuple(random.sample(request.workloads, k=len(request.workloads)))
        )
        for request in random.sample(scenario.requests, k=len(scenario.requests))
    ]
    nodes = random.sample(scenario.nodes, k=len(scenario.nodes))
    current = dict(random.sample(list(scenario.current.items()), k=len(scenario.current)))
    assert placement.assign(requests, nodes, current) == scenario.after


@given(scenarios())
def test_placing_again_changes_nothing(scenario: Scenario) -> None:
    current = final_placement(scenario)
    again = placement.assign(scenario.requests, scenario.nodes, current)
    assert again.places == scenario.after.places
    assert [each.slot for each in again.unplaced] == [each.slot for each in scenario.after.unplaced]


@given(scenarios(), fleets())
def test_adding_devices_moves_nothing(scenario: Scenario, more: list[NodeView]) -> None:
    current = final_placement(scenario)
    known = {node.name for node in scenario.nodes}
    nodes = [*scenario.nodes, *(each for each in more if each.name not in known)]
    again = placement.assign(scenario.requests, nodes, current)
    assert scenario.after.places.items() <= again.places.items()


@given(scenarios(), st.integers(0, 4))
def test_removing_a_device_moves_only_its_replicas(scenario: Scenario, index: int) -> None:
    current = final_placement(scenario)
    nodes = [each for each in scenario.nodes if each.name != f"n{index}"]
    again = placement.assign(scenario.requests, nodes, current)
    kept = {slot: name for slot, name in scenario.after.places.items() if name != f"n{index}"}
    assert kept.items() <= again.places.items()


@given(scenarios())
def test_an_unchanged_replica_moves_only_by_operator_action(scenario: Scenario) -> None:
    """Co-located replicas are skipped, because they may have to follow the others."""
    views_of = {node.name: node for node in scenario.nodes}
    joined = {each.name for each in scenario.requests if each.together}
    for slot, held in scenario.current.items():
        if deployment_of(slot) in joined:
            continue
        (_, workload) = expected_slots(scenario).get(slot, ("", None))
        view = views_of.get(held.node)
        if workload != held.workload or view is None:
            continue
        limits = placement.eligible(workload, site=view.site, labels=view.labels)
        if not limits and view.ready and view.scheduling != "drained":
            assert scenario.after.places[slot] == held.node
