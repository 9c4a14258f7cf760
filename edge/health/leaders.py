"""Checks that each workload with ``leader`` has enough standbys and voters to fail over.

A site that has no leader at all is reported by `edge.health.deployments`.
"""

from collections.abc import Iterator, Sequence

from edge.api.nodes import DOWN_STATES, ReplicaRow
from edge.health import disks, encryption
from edge.health.devices import REPLACE_ADVICE
from edge.health.problems import Kind, Problem, deployment_subject, device_subject, site_subject
from edge.health.rows import FleetRows
from edge.model import conditions
from edge.placement import backups, leaders
from edge.placement.disk_space import DISK_FULL_PROBLEM
from edge.status import leadership
from edge.status.leadership import Leadership
from edge.util.text_utils import pluralise


def is_meant_to_run(rows: FleetRows, row: ReplicaRow) -> bool:
    return bool(row.node and row.wanted) and not (
        rows.has_site_stop(row) or conditions.is_paused(row)
    )


def site_groups(rows: FleetRows) -> Iterator[Sequence[ReplicaRow]]:
    """Yield the replicas of each workload with ``leader``, at each site where it should run."""
    electing = {
        e.replicas[0].full_workload_name for e in rows.workloads if e.spec and e.spec.leader
    }
    if not electing:
        return
    for (name, _), group in rows.replicas_at_site.items():
        if name in electing and (wanted := [e for e in group if is_meant_to_run(rows, e)]):
            yield wanted


def check_copies(rows: FleetRows) -> Iterator[Problem]:
    """Yield problems for ``leader`` standbys that cannot take over, and for too few voters."""
    for group in site_groups(rows):
        state = leadership.read_leadership(group)
        yield from _check_voters(rows, state)
        yield from _check_architectures(rows, group)
        for row in group:
            device = rows.devices.get(row.node)
            if device is None or not state.is_ready or leadership.is_current(row, state):
                continue
            is_down = device.state in DOWN_STATES
            yield Problem(
                Kind.REDUNDANCY_LOST,
                device_subject(device),
                "notice",
                f"the replica of {state.workload} on {row.node} cannot take over ({state.summary})",
                REPLACE_ADVICE.format(name=row.node) if is_down else f"edgectl logs {row.slot}",
                can_start_alert=row.node not in rows.upgrading,
            )


def _check_voters(rows: FleetRows, state: Leadership) -> Iterator[Problem]:
    voters = rows.ledger.voters.get(state.site)
    if voters and len(voters.voters) < leaders.MIN_VOTERS:
        has = f"site {state.site} has only {pluralise(len(voters.voters), 'voter')}"
        summary = f"{has}, so {state.workload} has no leader if one goes down"
        advice = f"edgectl site voters {state.site} --add NODE"
        yield Problem(Kind.VOTER_GONE, site_subject(state.site), "warning", summary, advice)


def _check_architectures(rows: FleetRows, group: Sequence[ReplicaRow]) -> Iterator[Problem]:
    first = group[0]
    workload = rows.ledger.deployments[first.deployment].workloads_by_name[first.workload]
    devices = filter(None, (rows.devices.get(row.node) for row in group))
    architectures = {each.name: each.facts.architecture for each in devices if each.facts}
    if problem := leaders.describe_mixed_architectures(workload, architectures):
        subject = deployment_subject(first.full_workload_name, first.site)
        summary = f"{first.deployment} at {first.site}: {problem}"
        yield Problem(
            Kind.MIXED_ARCHITECTURES, subject, "notice", summary, leaders.ARCHITECTURE_ADVICE
        )


def outage_advice(rows: FleetRows, state: Leadership, replicas: Sequence[ReplicaRow]) -> str:
    """Return the advice for a site whose ``leader`` workload has no leader that can serve."""
    deployment = replicas[0].deployment
    if any(conditions.find(row, conditions.NOT_READY, conditions.FULL_DISK) for row in replicas):
        handover = "it hands over once a current copy has room"
        return f"{disks.free_space_advice(state.leader)}; {handover}"
    if locked := [e.name for e in rows.devices_by_site.get(state.site, ()) if e.is_locked]:
        return encryption.unlock_advice(locked)
    if state.leader:
        logs = f"edgectl ps {deployment}; edgectl logs {state.workload}"
        return ", or ".join(_missing_copy_remedies(rows, replicas)) or logs
    return _election_advice(rows, state, replicas)


def _missing_copy_remedies(rows: FleetRows, replicas: Sequence[ReplicaRow]) -> list[str]:
    """Return what brings each copy back, if fewer than ``min_copies`` can store a write."""
    first = replicas[0]
    workload = rows.ledger.deployments[first.deployment].workloads_by_name.get(first.workload)
    remedies = []
    for device in filter(None, (rows.devices.get(row.node) for row in replicas)):
        if device.state in DOWN_STATES:
            remedies.append(f"bring {device.name} back")
        elif any(each.kind == DISK_FULL_PROBLEM for each in device.problems):
            remedies.append(disks.free_space_advice(device.name))
    settings = workload.leader if workload else None
    needed = leaders.min_copies(settings, len(replicas)) if settings else 0
    return remedies if len(replicas) - len(remedies) < needed else []


def _election_advice(rows: FleetRows, state: Leadership, replicas: Sequence[ReplicaRow]) -> str:
    deployment = replicas[0].deployment
    remedy = _promotion_advice(rows, replicas)
    online = {each.name for each in rows.connected_devices(state.site) if not each.sickness}
    last_resort = f"; if the current copies are lost for good, {remedy}" if remedy else ""
    if absent := [each for each in state.waits_for if each not in online]:
        return f"bring {' or '.join(absent)} back{last_resort}"
    if unused := sorted(set(state.waits_for) - {row.node for row in replicas}):
        return f"give {state.workload} a replica on {' and '.join(unused)}{last_resort}"
    lost = (conditions.find_value(row, conditions.NO_LEADER, "lost") for row in replicas)
    if (removed := max(lost)) and remedy:
        return f"the current data was on {removed}, which was replaced or revoked; {remedy}"
    if state.waits_for and not leadership.is_first_start(replicas):
        return f"see `edgectl ps {deployment}` and `edgectl volumes`{last_resort}"
    at_site = (each for each in rows.devices.values() if each.site == state.site)
    if down := sorted(each.name for each in at_site if each.state in DOWN_STATES):
        return f"an election needs a majority of the voters: bring {' or '.join(down)} back"
    return f"edgectl ps {deployment}"


def _promotion_advice(rows: FleetRows, replicas: Sequence[ReplicaRow]) -> str:
    """Return the command that lets the best online copy lead, and what that loses; or ""."""
    online = [row for row in replicas if row.state != "unknown" and row.node in rows.devices]
    online.sort(key=leadership.promotion_rank, reverse=True)
    copies = [
        (status.is_blank, rank, row.node, min(status.volumes))
        for rank, row in enumerate(online)
        for status in rows.devices[row.node].data or ()
        if row.slot in status.slots and status.volumes
    ]
    if not copies:
        return ""
    is_blank, _, node, volume = min(copies)
    deployment = rows.ledger.deployments[replicas[0].deployment]
    promote = conditions.Promotion(
        f"{deployment.name}/{volume}", node, "--empty" if is_blank else ""
    )
    loss = "any data" if is_blank else "the last writes"
    advice = f"`{promote.command}` continues without {loss}"
    if backups.find_owner(deployment.workloads):
        advice += f"; with `--from ID`, it restores a backup from `edgectl volumes --on {node}`"
    return advice
