"""Finds the sites at which a fault can interrupt a move or a rollout.

A fault of the hub or the broker disturbs every device, so it counts at every site.
"""

import re
from collections.abc import Iterable, Iterator

from edge.documents import Deployment
from edge.model import Workload
from edge.model.control_labels import drain_leaves_data
from edge.names import parts_of
from edge.rollout import waves
from edge.rollout.shapes import WHOLE
from edge.tools.sim.device.runtime import ContainerRun
from tests.sim.combined import switches
from tests.sim.combined.facts import Facts, signed_at


def sites_of(facts: Facts, devices: Iterable[str]) -> set[str]:
    return {facts.devices[each].site for each in devices}


def was_interrupted(facts: Facts, deployment: str, sites: set[str], since: float) -> bool:
    """Return whether a fault or a command has changed one of these sites since a time."""
    changed = {name for name, each in facts.devices.items() if signed_at(each) > since}
    stops = (each.stop for each in facts.stops.periods if each.began_at > since)
    stopped = {each.site for each in stops if each.name == deployment}
    if "" in stopped:
        return True
    return bool(sites & (stopped | sites_of(facts, changed | facts.disturbed_since(since))))


def move_sites(facts: Facts, source: ContainerRun, slot: str, workload: Workload) -> set[str]:
    """Return the site that a replica leaves, and those to which the hub may send it."""
    allowed = facts.allowed_devices(slot, workload)
    device = facts.devices[source.node]
    takes_data = source.volumes and workload.volumes and not drain_leaves_data(device.labels)
    if takes_data and source.node in allowed:
        return {device.site}  # data moves only within a site
    return {device.site} | sites_of(facts, allowed)


def rollout_sites(facts: Facts, revision: Deployment) -> set[str]:
    """Return the sites that a rollout has reached or waits for.

    A site of a later wave counts only if its replicas use up a fleet-wide ``max_unavailable``
    (guides/rollout-strategies.md#disruption-limits).
    """
    rollout = revision.rollout
    assert rollout is not None
    started = _count_started_waves(facts, revision)
    wave_of = waves.finder(revision.name, rollout)
    devices = set(_replica_devices(facts, revision))
    if rollout.max_unavailable.share == WHOLE:
        devices = {each for each in devices if wave_of(each, facts.devices[each].site) < started}
    devices.update(name for wave in rollout.waves[:started] for name in wave.nodes)
    devices.update(e.node for e in facts.runs(revision.name) if e.version == revision.version)
    devices.update(_possible_targets(facts, revision))
    devices.update(_devices_of_joint_switch(facts, revision))
    return sites_of(facts, devices)


def _devices_of_joint_switch(facts: Facts, revision: Deployment) -> set[str]:
    """Return the devices with a replica, if an edit of a numbered one switches all their sites."""
    before = facts.fallback(revision)
    if before is None or not switches.switches_all_sites(before, revision):
        return set()
    devices = set(_replica_devices(facts, revision))
    return {each for each in devices if switches.is_switch(facts, before, revision, each)}


def _count_started_waves(facts: Facts, revision: Deployment) -> int:
    pattern = re.compile(rf"{revision.name} revision {revision.version}: wave (\d+) of")
    events = (each.text for each in facts.simulation.trace.lines if each.kind == "rollout")
    return max((int(each[1]) for each in map(pattern.match, events) if each), default=1)


def _replica_devices(facts: Facts, revision: Deployment) -> Iterator[str]:
    """Yield the devices that have had a replica during a rollout, or must have one."""
    runs = facts.runs(revision.name)
    yield from {each.slot: each.node for each in runs}.values()
    yield from (each.node for each in runs if (each.ended_at or facts.now) > signed_at(revision))
    for slot, workload in facts.slots(revision):
        if parts_of(slot)[1] != ".":
            yield from facts.allowed_devices(slot, workload)


def _possible_targets(facts: Facts, revision: Deployment) -> Iterator[str]:
    """Yield where the hub may send the numbered replicas that run on no allowed device."""
    for slot, workload in facts.slots(revision):
        allowed = facts.allowed_devices(slot, workload)
        is_placed = any(each.slot == slot and each.node in allowed for each in facts.running())
        if parts_of(slot)[1] == "." and not is_placed:
            yield from allowed
