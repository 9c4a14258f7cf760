"""Shares the verdicts on sick devices with the site, and stops what a sick device has given up."""

from collections.abc import Callable, Collection, Container, Iterable, Mapping
from contextlib import suppress

from msgspec import Struct
from msgspec.structs import replace

from edge.errors import StoreError
from edge.names import Slot
from edge.placement import NodeView
from edge.sickness import Cause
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
    """The failover loop's part in the gossip. The mesh thread gossips the cause of a sickness."""

    agent: Agent
    gossip: GossipPublisher
    verdicts: Mapping[str, Verdict] = {}
    """The verdicts of the neighbours that are not healthy, by device ID."""

    def step(self, view: MeshView, now: float) -> bool:
        """Gossip this device's trouble and read the neighbours'; return whether a cause changed."""
        self.agent.sickness.loop_ran_at = now
        trouble = sickness.encode_trouble(self.agent.sickness.verdict.trouble)
        self.gossip.publish({sickness.TROUBLE_KEY: trouble})
        before = _causes(self.verdicts)
        verdicts = ((device, sickness.read_verdict(view, device)) for device in view.peers)
        self.verdicts = {device: each for device, each in verdicts if each != HEALTHY}
        return _causes(self.verdicts) != before

    def constrain(
        self, inputs: FailoverInput, owners: Mapping[Slot, str], image_volumes: Container[Slot]
    ) -> FailoverInput:
        """Keep a replica that may work on a sick device from moving to where it cannot work.

        ``image_volumes`` are the replicas that keep data at their image's `VOLUME` paths.
        """
        if not (self.verdicts or inputs.own_verdict.cause):
            return inputs
        with_only_copy = (
            slot
            for slot, each in inputs.movable.items()
            if not (each.is_replicated or each.follows) and boot_wait.has_data(each, image_volumes)
        )
        unprepared = {
            str(slot): "it does not have the image or the secrets yet"
            for slot, owner in owners.items()
            if inputs.may_work_on_sick_peer(owner, slot)
            and not self.agent.could_start_replicas([slot])
        }
        refused = {**unprepared, **inputs.refused}
        return replace(inputs, with_only_copy=frozenset(with_only_copy), refused=refused)


def _causes(verdicts: Mapping[str, Verdict]) -> dict[str, str]:
    return {device: each.cause for device, each in verdicts.items() if each.cause}


def with_troubles(
    nodes: Mapping[str, NodeView], verdicts: Mapping[str, Verdict]
) -> Mapping[str, NodeView]:
    """Return the site's devices with their troubles, so that no takeover picks one of those."""
    if not any(each.trouble for each in verdicts.values()):
        return nodes
    return {
        device: replace(node, trouble=verdicts.get(device, HEALTHY).trouble)
        for device, node in nodes.items()
    }


class ContainerFence(Struct, kw_only=True):
    """Has the lease guard kill the containers that a sick device cannot stop through Podman."""

    guard: LeaseGuard
    find_conmons: Callable[[], Iterable[Conmon]]
    _deadlines: dict[str, float] | None = None
    """Container ID → when the guard kills it; None until the previous daemon's are removed."""

    def update(self, verdict: Verdict, given_up: Collection[str], now: float) -> None:
        """Fence the running containers of the ``given_up`` replicas, and no others."""
        is_needed = given_up and verdict.cause not in {"", Cause.TUNNELS}
        containers = [
            each.container
            for each in (self.find_conmons() if is_needed else ())
            if any(container_spec.is_container_of(each.name, slot) for slot in given_up)
        ]
        before = self._deadlines or {}
        deadlines = {each: before.get(each, now + KILL_DELAY) for each in containers}
        with suppress(StoreError):  # the next step tries again
            if deadlines != self._deadlines:
                self.guard.set_fences(deadlines)
                self._deadlines = deadlines
            if deadlines:
                self.guard.ensure_running(now)
