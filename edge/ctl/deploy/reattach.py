"""Prepares a revision that moves a replica back to the device that has its volume.

A device stops running a replica only on an operator's signed instruction. So the current revision
is signed again, unchanged except for that one move.
"""

from msgspec.structs import replace

from edge import placement
from edge.ctl.deploy import planner
from edge.ctl.deploy.planner import DeployRequest, PreparedDeploy
from edge.ctl.fleet.fleet import DEVICE_DOCUMENT_PREFIXES, Fleet
from edge.ctl.output.exits import CommandExit, ExitCode
from edge.names import deployment_of, workload_of
from edge.placement import Load, locality
from edge.placement.left_behind import LeftBehindVolume


def prepare_volume_reattach(opened: Fleet, volume: LeftBehindVolume) -> PreparedDeploy:
    """Return an unsigned revision that moves a replica back to the device with its volume.

    Raises `CommandExit` if the replica would not move.
    """
    name = deployment_of(volume.slot)
    current = opened.ledger.deployments[name]
    opened.fetch(*DEVICE_DOCUMENT_PREFIXES)  # listing volumes did not fetch their labels
    rows = planner.fetch_fleet_state(opened, name, current.workloads)
    problem = f"cannot reattach {volume.name}"
    if any(r.deployment == name and 0 < r.wanted < current.version for r in rows.replicas):
        state = f"revision {current.version} does not run everywhere yet"
        advice = f"see `edgectl rollout status {name}`"
        raise CommandExit(ExitCode.FAILURE, f"{problem}: {state}; {advice}")
    revision = opened.store.next_document_version(current.stream)
    workloads = tuple(
        locality.with_replica_move_request(workload, volume.slot, volume.node, revision)
        if workload.name == workload_of(volume.slot)
        else workload
        for workload in map(locality.without_move_requests, current.workloads)
    )
    request = DeployRequest(
        name=name,
        workloads=workloads,
        together=current.together,
        # Without a revision to fall back to, it applies at once instead of in waves.
        apply_rollout=lambda new, _devices, _fallback: replace(new, rollout=current.rollout),
    )
    draft = planner.prepare_deploy(opened, request, rows, is_dry=False)
    places = {change.slot: change.node for change in draft.plan.changes}
    if places.get(volume.slot) != volume.node:
        why = _refusal(draft, volume)
        state = f"{volume.slot} cannot run on {volume.node}: {why}"
        raise CommandExit(ExitCode.FAILURE, f"{problem}: {state}; nothing was changed")
    return draft


def _refusal(draft: PreparedDeploy, volume: LeftBehindVolume) -> str:
    """Return why a replica cannot be scheduled on the device that holds its volume."""
    load, deployment = Load(), draft.deployment
    scheduling = draft.impact_input.nodes[volume.node].scheduling
    if scheduling != "active":
        return f"the device is {scheduling}, so run `edgectl node uncordon {volume.node}` first"
    for slot, held in draft.impact_input.others.items():
        if held.node == volume.node:
            load.add(slot, held.workload)
    workloads = {each.name: each for each in deployment.workloads}
    ask = placement.ask(deployment, workloads[workload_of(volume.slot)])
    why = placement.reason(ask, draft.impact_input.nodes[volume.node], load)
    return why or f"other replicas of {deployment.name} need its ports or memory"
