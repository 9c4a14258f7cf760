"""Who a secret is sealed to: devices that run a workload or would take it over.

Signed words decide, never what a device or the hub says alone: site and labels are the
operator's (its `node` document, or before there is one the voucher), and ``fact.``
labels count as absent, because a device could claim any. The hub's figures (memory,
ports, where replicas are) only choose among devices that are allowed anyway.

One for every device: each that matches. ``replicas``: those placement chooses, then
``takers`` stand-ins in its order, those that hold the secret already first. One for
each site: the same, with so many stand-ins in each.
"""

from collections.abc import Iterable, Mapping

import msgspec

from edge import placement
from edge.ctl.fleet.approval import Device
from edge.documents import Deployment
from edge.model import Workload
from edge.names import FACT_PREFIX, NodeName, Slot, workload_of
from edge.placement import Held, NodeView, sizes, slot_kinds, together


class Sites(msgspec.Struct, frozen=True, kw_only=True):
    """The fleet as far as sealing goes: devices that may hold secrets, and places."""

    nodes: tuple[NodeView, ...]
    """Verified devices only; labels are the operator's."""
    current: Mapping[Slot, Held]


def recipients(deployment: Deployment, name: str, sites: Sites) -> tuple[NodeName, ...]:
    """Return the devices that secret ``name`` (its short name) is sealed to, sorted."""
    found: set[NodeName] = set()
    deployment = sizes.largest(deployment)  # nobody is there to seal when load comes
    for workload in _reading(deployment, name):
        found |= _of_workload(deployment, workload, name, sites)
    return tuple(sorted(found))


def users(
    deployment: Deployment,
    name: str,
    devices: Mapping[str, Device],
    running: Iterable[tuple[str, str]],
) -> set[str]:
    """Return the devices where something runs that reads a secret, and may stay.

    ``devices`` are by name, ``running`` is (workload, device).
    """
    reading = {each.name: each for each in _reading(deployment, name)}
    return {
        node
        for workload, node in running
        if workload in reading
        and node in devices
        and _suits(reading[workload], devices[node])
    }


def everywhere(
    deployment: Deployment, name: str, devices: Iterable[Device]
) -> set[str]:
    """Return the devices that are to run a reader of a secret because all are."""
    reading = [e for e in _reading(deployment, name) if slot_kinds.is_bound(e)]
    return {
        device.name
        for device in devices
        if any(_suits(workload, device) for workload in reading)
    }


def _reading(deployment: Deployment, name: str) -> list[Workload]:
    return [each for each in deployment.workloads if name in each.secrets]


def _suits(workload: Workload, device: Device) -> bool:
    """Return whether operators mean a workload to be on a device, whatever it says."""
    refusal = placement.eligible(workload, site=device.site, labels=device.labels)
    return refusal is None


def obstacles(deployment: Deployment) -> tuple[str, ...]:
    """Return a sentence for each workload that no device can hold secrets for."""
    return tuple(
        f"{workload.name}: cannot hold secrets, because it asks for {key}; "
        "what a device says of itself selects no secrets, label the devices instead"
        for workload in deployment.workloads
        if workload.secrets
        for key in sorted(_facts(workload))
    )


def wanted(deployment: Deployment) -> tuple[str, ...]:
    """Return the short names of all secrets a deployment uses, sorted."""
    names = {name for workload in deployment.workloads for name in workload.secrets}
    return tuple(sorted(names))


def _of_workload(
    deployment: Deployment, workload: Workload, name: str, sites: Sites
) -> set[NodeName]:
    company = together.company(deployment, workload)
    if slot_kinds.is_bound(workload):
        return {
            node.name
            for node in sites.nodes
            if not any(
                placement.eligible(each, site=node.site, labels=_signed(node))
                for each in company
            )
        }
    secret = f"{deployment.name}/{name}"
    holders = {node.name for node in sites.nodes if secret in node.sealed}
    secrets = frozenset(f"{deployment.name}/{each}" for each in wanted(deployment))
    open_to_all = tuple(_sealed(node, secrets) for node in sites.nodes)
    places = set(_places(deployment, workload, open_to_all, sites.current))
    rest = [node for node in open_to_all if node.name not in places]
    alike = {node.site if workload.every else "" for node in rest}
    found = set(places)
    for site in alike:
        near = [node for node in rest if site in {"", node.site}]
        found |= _stand_ins(deployment, workload, near, holders)
    return found


def _stand_ins(
    deployment: Deployment,
    workload: Workload,
    nodes: list[NodeView],
    holders: set[NodeName],
) -> set[NodeName]:
    known = [node for node in nodes if node.name in holders]
    chosen = _chosen(deployment, workload, known, workload.takers)
    fresh = [node for node in nodes if node.name not in chosen]
    return chosen | _chosen(deployment, workload, fresh, workload.takers - len(chosen))


def _places(
    deployment: Deployment,
    workload: Workload,
    nodes: Iterable[NodeView],
    current: Mapping[Slot, Held],
) -> Iterable[NodeName]:
    """Return where placement puts the workload, or will once its data is available."""
    found = placement.assign([deployment], nodes, current)
    its = workload.name
    awaited = {each.slot: each.waits_for for each in found.unplaced if each.waits_for}
    places = {**found.places, **awaited}
    return [name for slot, name in places.items() if workload_of(slot) == its]


def _chosen(
    deployment: Deployment, workload: Workload, nodes: list[NodeView], count: int
) -> set[NodeName]:
    """Return up to ``count`` devices in placement's order, each once.

    Ports and memory in use are not looked at: a stand-in is for another day.
    """
    chosen: set[NodeName] = set()
    company = together.company(deployment, workload)
    each_once = tuple(msgspec.structs.replace(each, replicas=1) for each in company)
    asked = msgspec.structs.replace(deployment, workloads=each_once)
    # Nor is data: a replica would wait for the device that has it, and choose no other.
    nodes = [msgspec.structs.replace(e, volumes=(), former_slots=()) for e in nodes]
    for _ in range(count):
        rest = [node for node in nodes if node.name not in chosen]
        found = placement.assign([asked], rest, {})
        if not found.places:
            break
        chosen |= set(found.places.values())
    return chosen


def _sealed(node: NodeView, secrets: frozenset[str]) -> NodeView:
    """Return the device as if it had the secrets: they are about to be sealed."""
    return msgspec.structs.replace(
        node, sealed=node.sealed | secrets, labels=_signed(node), ready=True
    )


def _signed(node: NodeView) -> dict[str, str]:
    """Return the labels that operators gave a device."""
    return {
        key: value
        for key, value in node.labels.items()
        if not key.startswith(FACT_PREFIX)
    }


def _facts(workload: Workload) -> set[str]:
    every = workload.every.partition("=")[0]
    keys = {*workload.require, every}
    return {key for key in keys if key.startswith(FACT_PREFIX)}
