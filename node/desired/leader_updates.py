"""Decides when a replica of a workload with ``leader`` may stop for a planned restart.

The disruption budget lets one replica of a site stop at a time. These rules add that enough copies
remain, and that the leader goes last. They have no timeout. They do not apply while the site cannot
write anyway, because the restart may be what repairs it.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from edge import conditions
from edge.model import ReplicaStatus
from edge.names import deployment_of, node_slot, parts_of, workload_of
from node.containers.replica import Hold
from node.desired.site_decision import LeaderState

LeaderStates = Mapping[str, LeaderState]


def state_for(slot: str, states: LeaderStates) -> LeaderState | None:
    """Return the state of the leader election that a replica takes part in, or None."""
    return states.get(f"{deployment_of(slot)}/{workload_of(slot)}")


def is_leading(slot: str, states: LeaderStates) -> bool:
    state = state_for(slot, states)
    return state is not None and bool(state.device) and state.node == _node_of(slot)


def lacks_leader(slot: str, states: LeaderStates) -> bool:
    state = state_for(slot, states)
    return state is not None and not state.device


def is_catching_up(slot: str, states: LeaderStates) -> bool:
    """Return whether a replica of a ``leader`` workload is not yet able to lead or to take over.

    For example, it is still copying the leader's data. The result is False for workloads without
    ``leader``.
    """
    state = state_for(slot, states)
    return state is not None and not (state.is_ready and _node_of(slot) in state.available)


def as_evidence(status: ReplicaStatus, states: LeaderStates) -> ReplicaStatus:
    """Return a replica's status as it counts for the bake time.

    A healthy ``leader`` replica counts as still starting until it leads or is able to take over.
    """
    if status.healthy and status.state == "running" and is_catching_up(status.slot, states):
        return replace(status, state="starting", healthy=False)
    return status


def stop_blocker(slot: str, states: LeaderStates) -> str:
    """Return why a ``leader`` replica must not stop now, as too few copies would remain, or ""."""
    state = state_for(slot, states)
    if state is None or is_catching_up(slot, states):
        return ""
    required = state.min_copies if state.has_copies else 1
    others = len(state.available) - 1
    if others < required:
        name = f"{deployment_of(slot)}/{workload_of(slot)}"
        return f"waiting for a standby of {name}: {others} of {required} other copies are in sync"
    if is_leading(slot, states) and not state.can_hand_over:
        return "waiting for a standby that can take over"
    return ""


def restart_hold(slot: str, states: LeaderStates) -> Hold | None:
    """Return a hold if restarting a ``leader`` replica would leave too few copies, or None."""
    reason = stop_blocker(slot, states)
    return Hold(conditions.COPIES_HOLD, "blocks update", reason) if reason else None


def update_hold(
    slot: str, revision: int, states: LeaderStates, recorded: Mapping[str, int]
) -> Hold | None:
    """Return why a ``leader`` workload's replica must not be updated to ``revision`` yet, or None.

    The leader waits until its available standbys have that revision; ``recorded`` has the revision
    of each neighbour's replica. Any replica also waits if its restart would leave too few copies of
    the data.
    """
    state = state_for(slot, states)
    if state is None or not (state.is_ready and is_leading(slot, states)):
        return restart_hold(slot, states)
    for node in sorted(state.available):
        other = recorded.get(node_slot(deployment_of(slot), workload_of(slot), node), revision)
        if node != state.node and other != revision:
            reason = f"the leader is updated last, after the standby on {node}"
            return Hold(conditions.COPIES_HOLD, "blocks update", reason)
    return restart_hold(slot, states)


def _node_of(slot: str) -> str:
    return parts_of(slot)[2]
