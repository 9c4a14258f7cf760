"""Reports sick devices to the site, and stops the replicas that a sick device gives up."""

from collections.abc import Callable, Collection, Container, Iterable, Mapping
from contextlib import suppress
from math import inf

from msgspec import Struct
from msgspec.structs import replace

from edge.errors import StoreError
from edge.names import Slot
from edge.placement import NodeView
from netmesh.view import MeshView
from node.containers import container_spec
from node.containers.processes import Conmon
from node.desired.agent import Agent
from node.device import sickness
from node.device.sickness import HEALTHY, Verdict
from node.failover import boot_wait
from node.failover.models import FailoverInput
from node.failover.update_permits import GossipPublisher
from node.lease.guard import LeaseGuard

KILL_DELAY = 3.0
"""Seconds for which Podman, if it still can, may stop a container before the guard kills it."""


class VerdictExchange(Struct, kw_only=True):
    """Reads the neighbours' health verdicts, and gossips why this device takes no new replicas."""

    agent: Agent
    gossip: GossipPublisher
    verdicts: Mapping[str, Verdict] = {}
    """The verdicts of the neighbours that are not healthy, by device ID."""

    def step(self, view: MeshView, now: float) -> bool:
        """Gossip this device's fault and read its neighbours' health verdicts.

        Return whether the cause of any neighbour's sickness has changed.
        """
        self.agent.sickness.loop_ran_at = now
        trouble = self.agent.sickness.verdict.trouble
        if trouble or self.gossip.entries:
            self.gossip.publish({sickness.TROUBLE_KEY: sickness.encode_trouble(trouble)})
        before = _causes(self.verdicts)
        verdicts = ((device, sickness.read_verdict(view, device)) for device in view.peers)
        self.verdicts = {device: each for device, each in verdicts if each != HEALTHY}
        return _causes(self.verdicts) != before

    def constrain(
        self, inputs: FailoverInput, owners: Mapping[Slot, str], image_volumes: Container[Slot]
    ) -> FailoverInput:
        """Return the failover input with limits on taking working replicas from sick devices.

        Replicas with unreplicated data are marked, so that they stay on a sick device while they
        work. This device also refuses to take over a working replica that it could not start.
        ``image_volumes`` are the replicas that keep data at their image's ``VOLUME`` paths.
        """
        if not (self.verdicts or inputs.own_verdict.cause):
            return inputs
        with_only_copy = (
            slot
            for slot, each in inputs.movable.items()
            if not (each.is_replicated or each.follows) and boot_wait.has_data(each, image_volumes)
        )
        unprepared = {
            str(slot): obstacle
            for slot, owner in owners.items()
            if inputs.may_work_on_sick_peer(owner, slot)
            and (obstacle := self._find_obstacle(inputs.own_verdict, slot))
        }
        refused = {**unprepared, **inputs.refused}
        return replace(inputs, with_only_copy=frozenset(with_only_copy), refused=refused)

    def _find_obstacle(self, verdict: Verdict, slot: Slot) -> str:
        """Return why this device must not take a working replica from a sick neighbour, or ""."""
        if verdict.sick_since > -inf:  # a fault that they share ends at different probes
            return "it has only just recovered itself"
        if not self.agent.could_start_replicas([slot]):
            return "it does not have the image or the secrets yet"
        return ""


def _causes(verdicts: Mapping[str, Verdict]) -> dict[str, str]:
    return {device: each.cause for device, each in verdicts.items() if each.cause}


def with_troubles(
    nodes: Mapping[str, NodeView], verdicts: Mapping[str, Verdict]
) -> Mapping[str, NodeView]:
    """Return ``nodes`` with each device's reported fault added, so that takeovers avoid it."""
    if not any(each.trouble for each in verdicts.values()):
        return nodes
    return {
        device: replace(node, trouble=verdicts.get(device, HEALTHY).trouble)
        for device, node in nodes.items()
    }


class ContainerFence(Struct, kw_only=True):
    """Makes the lease guard kill the containers that a sick device cannot stop through Podman."""

    guard: LeaseGuard
    find_conmons: Callable[[], Iterable[Conmon]]
    _deadlines: dict[str, float] | None = None
    """Container ID → when the guard kills it; None until the previous daemon's are removed."""
    _names: dict[str, str] = {}
    """The names of the fenced containers, by ID."""

    def update(self, verdict: Verdict, given_up: Collection[str], now: float) -> None:
        """Have the lease guard kill the ``given_up`` replicas' containers if Podman cannot.

        Each container gets a kill deadline. The deadline stays after the kill, because Podman's
        restart policy may start the container again.
        """
        is_needed = given_up and not verdict.can_stop_containers
        if not (is_needed or self._names) and self._deadlines == {}:
            return
        names = {}
        if is_needed:
            names = self._names | {each.container: each.name for each in self.find_conmons()}
        self._names = {
            container: name
            for container, name in names.items()
            if any(container_spec.is_container_of(name, slot) for slot in given_up)
        }
        before = self._deadlines or {}
        deadlines = {each: before.get(each, now + KILL_DELAY) for each in self._names}
        with suppress(StoreError):  # the next step tries again
            if deadlines != self._deadlines:
                self.guard.set_fences(deadlines)
                self._deadlines = deadlines
            if deadlines:
                self.guard.ensure_running(now)
