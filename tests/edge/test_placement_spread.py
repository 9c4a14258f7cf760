"""The ranking of devices for new replicas, criterion by criterion."""

from typing import Any

from edge.model import MIB, Resources, Workload
from edge.names import NodeName, SiteName, Slot
from edge.placement import Ask, Load, NodeView
from edge.placement.spread import spread_replicas
from tests.support import builders


def node(name: str, site: str = "home", **changes: Any) -> NodeView:
    """Return a device with 1 GiB of memory."""
    fields: dict[str, Any] = {
        "name": NodeName(name),
        "site": SiteName(site),
        "architecture": "amd64",
        "memory": 1024 * MIB,
        "cpus": 4,
    }
    return NodeView(**{**fields, **changes})


def placed(
    nodes: list[NodeView],
    count: int = 1,
    *,
    workload: Workload | None = None,
    here: str = "",
    busy: str = "",
) -> str:
    """Return the devices of new replicas; ``here`` and ``busy`` name loaded ones."""
    by_name = {each.name: each for each in nodes}
    loads = {name: Load() for name in by_name}
    for name in busy.split():
        loads[NodeName(name)].add(Slot("other/x.1"), builders.workload())
    slots = [Slot(f"web/web.{index}") for index in range(1, count + 1)]
    ask = Ask(deployment="web", workload=workload or builders.workload())
    names = [NodeName(name) for name in here.split()]
    return " ".join(spread_replicas(ask, slots, by_name, loads, names).values())


def test_prefers_the_site_with_the_fewest_replicas() -> None:
    """A site is a failure domain, so this outranks a device's load."""
    nodes = [node("a1", "a"), node("a2", "a"), node("b1", "b")]
    assert placed(nodes, here="a1", busy="b1 b1") == "b1"


def test_prefers_the_device_with_the_fewest_replicas_of_the_workload() -> None:
    assert placed([node("n1"), node("n2")], here="n1", busy="n2 n2") == "n2"


def test_prefers_the_device_with_the_fewest_replicas_overall() -> None:
    assert placed([node("n1"), node("n2")], busy="n1") == "n2"


def test_prefers_the_device_with_the_most_preferred_labels() -> None:
    liked = builders.workload(prefer={"disk": "ssd", "power": "mains"})
    nodes = [node("n1", labels={"disk": "ssd"}), node("n2", labels=dict(liked.prefer))]
    assert placed(nodes, workload=liked) == "n2"


def test_prefers_the_device_with_the_most_free_memory() -> None:
    assert placed([node("n1"), node("n2", memory=2048 * MIB)]) == "n2"


def test_breaks_ties_by_name() -> None:
    assert placed([node("n2"), node("n1")]) == "n1"


def test_alternates_between_sites_and_then_devices() -> None:
    nodes = [node("a1", "a"), node("a2", "a"), node("b1", "b")]
    assert placed(nodes, 5) == "a1 b1 a2 b1 a1"


def test_a_full_device_gets_no_more_replicas() -> None:
    big = builders.workload(resources=Resources(memory=500 * MIB))
    assert placed([node("n1")], 3, workload=big) == "n1"


def test_skips_an_ineligible_device() -> None:
    assert placed([node("n1", scheduling="drained"), node("n2")], 2) == "n2 n2"
