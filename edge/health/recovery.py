"""Predicts how long a replica stays down if its site recovers from a failure by itself.

The prediction only postpones alerts, so a recovery that does not happen still raises them.
"""

from collections.abc import Iterator, Sequence

from edge.api.nodes import NodeRow, ReplicaRow
from edge.health import encryption
from edge.health.rows import FleetRows
from edge.model import conditions
from edge.model.replication import DataStatus
from edge.placement import colocation, data_moves, replicated
from edge.placement.quorum import quorum_size
from edge.runs import dependencies
from edge.status import replicated_data
from edge.util.units import MINUTE

LEASE_WAIT = 62.0
"""Seconds for which voters may withhold a lease after a boot, or after its holder's restart."""
WAIT_MAX = 5 * MINUTE
"""The time that a site gets to boot. An operator should know of any longer wait."""
TAKEOVER_TIME = 30.0
START_TIME = MINUTE
"""Seconds for a database's crash recovery, and for its dependants to start after it."""
FAILOVER_HOLDS = ("failover", "data")
GONE_STATES = frozenset({"dead", "leaving"})


def is_interrupted(rows: FleetRows, row: ReplicaRow) -> bool:
    """Return whether a replica or a dependency has lost its device, its lease or its data."""
    related = (row, *(each for group in needed_replicas(rows, row) for each in group))
    return any(
        each.state == "unknown"
        or (not each.healthy and _is_on_sick_device(rows, each))
        or any(conditions.find(each, conditions.HOLD, code) for code in FAILOVER_HOLDS)
        for each in related
    )


def recovery_time(rows: FleetRows, row: ReplicaRow) -> float:
    """Estimate the seconds until a replica runs again without an operator's help.

    It is meant for a replica that has lost its device, its lease or its data. The estimate covers
    the wait for a takeover and the takeover itself. It adds time for the start if the replica is
    already starting, or has dependencies. The result is 0 if no automatic recovery is expected.
    """
    own_wait = _wait(rows, row)
    if own_wait > WAIT_MAX or not _can_recover(rows, row):
        return 0.0
    if row.job and row.job.outcome == "done" and rows.devices[row.node].state == "offline":
        own_wait = WAIT_MAX  # neighbours that have just booted leave it to its device that long
    elif _may_await_boot(rows, row):
        own_wait = WAIT_MAX
    waits = []
    for group in needed_replicas(rows, row):
        if not any(each.healthy or _can_recover(rows, each) for each in group):
            return 0.0
        wait = WAIT_MAX if _may_await_boot(rows, group[0]) else _wait(rows, group[0])
        waits.append(min(wait, WAIT_MAX))
    if waits:  # it may fail until its dependencies are back
        return max(own_wait, *waits) + TAKEOVER_TIME + START_TIME
    siblings = rows.replicas_at_site.get((row.full_workload_name, row.site), ())
    instances = [each for each in siblings if each.slot == row.slot and each.state != "unknown"]
    instances = [each for each in instances if not _is_on_sick_device(rows, each)]
    if any(e.state in conditions.FAILING_STATES or e.is_marked_unhealthy for e in instances):
        return 0.0
    is_starting = any(each.state in {"pulling", "starting"} for each in instances)
    return own_wait + TAKEOVER_TIME + (START_TIME if is_starting else 0.0)


def failover_delay(rows: FleetRows, row: ReplicaRow) -> float:
    """Return the seconds from the loss of a replica's device to its takeover; 0 for none."""
    device = rows.devices.get(row.node)
    is_lost = device is not None and device.state in GONE_STATES
    if is_lost and row.deployment in rows.ledger.deployments and _can_recover(rows, row):
        return _wait(rows, row)
    return 0.0


def is_original_lost(rows: FleetRows, row: ReplicaRow) -> bool:
    """Return whether a replica's device is offline, and a connected standby has its data.

    The hub's view of the device is enough; its neighbours need not report it as dead. After a power
    cut of the whole site they never would, because they have not seen the device since they booted.
    """
    device = rows.devices.get(row.node)
    if device is None or device.state != "offline":
        return False
    reports = (e for each in rows.connected_devices(row.site) for e in _data(rows, row, each))
    return any(each.role == "copy" and each.generation for each in reports)


def waits_for_device(rows: FleetRows, row: ReplicaRow) -> bool:
    """Return whether a replica cannot leave its device, because that has its only data."""
    deployment = rows.ledger.deployments.get(row.deployment)
    device = rows.devices.get(row.node)
    if deployment is None or device is None:
        return False
    return data_moves.waits_for_device(deployment, row.slot, device.volumes)


def data_wait_advice(rows: FleetRows, row: ReplicaRow) -> str:
    """Return the ways out for a replica whose only data is on a failed device, or ""."""
    if (device := rows.devices.get(row.node)) and device.is_locked:
        return encryption.unlock_advice([device.name])
    has_failed = row.state == "unknown" or _is_on_sick_device(rows, row)
    if not (has_failed and waits_for_device(rows, row)):
        return ""
    node = row.node
    return (
        f"repair {node}, which has the data; if it is lost, run `edgectl node replace {node}` or"
        f" `edgectl node revoke {node}`; to start without the data, run"
        f" `edgectl node drain {node} --leave-data`"
    )


def needed_replicas(rows: FleetRows, row: ReplicaRow) -> Iterator[Sequence[ReplicaRow]]:
    """Yield the replicas of each workload that a replica needs or calls at its site."""
    workloads = rows.ledger.deployments[row.deployment].workloads_by_name
    needed = dependencies.all_dependencies(workloads, row.workload)
    names = {f"{row.deployment}/{each}" for each in needed}
    for name in workloads.keys() & {row.workload, *needed}:
        names.update(workloads[name].calls)
    for name in sorted(names):
        if group := rows.replicas_at_site.get((name, row.site)):
            yield group


def _may_await_boot(rows: FleetRows, row: ReplicaRow) -> bool:
    """Return whether a device with a replica's replicated data may be late after a power cut.

    Such a device is ``offline``, because no neighbour has seen it fail.
    """
    late = (each for each in rows.devices_by_site.get(row.site, ()) if each.state == "offline")
    return not row.healthy and any(_data(rows, row, each) for each in late)


def _is_on_sick_device(rows: FleetRows, row: ReplicaRow) -> bool:
    device = rows.devices.get(row.node)
    return device is not None and device.sickness is not None


def _wait(rows: FleetRows, row: ReplicaRow) -> float:
    """Return the seconds before a takeover: the longer of the lease and ``failover_after``."""
    deployment = rows.ledger.deployments[row.deployment]
    spec = deployment.workloads_by_name.get(row.workload)
    if spec is None:
        return 0.0
    owner = replicated_data.replicating_workload(deployment, spec) or spec
    waits = [owner.replication.failover_after if owner.replication else 0.0]
    for member in (owner, *colocation.colocated_workloads(deployment, spec)):
        if member.failover == "strict":
            waits += (member.lease, LEASE_WAIT)
    return max(waits)


def _can_recover(rows: FleetRows, row: ReplicaRow) -> bool:
    """Return whether a replica can recover without an operator.

    It cannot if it lacks a quorum, or cannot leave its failed device.
    """
    deployment = rows.ledger.deployments[row.deployment]
    spec = deployment.workloads_by_name.get(row.workload)
    device = rows.devices.get(row.node)
    if spec is None or device is None:
        return False
    if spec.failover == "strict" and not _may_have_quorum(rows, row.site):
        return False
    connected = [each for each in rows.connected_devices(row.site) if not each.sickness]
    if any(each.name == row.node for each in connected):
        return True
    if not connected or spec.failover == "none" or "@" in row.replica:
        return False
    if not replicated_data.replicating_workload(deployment, spec):
        return not waits_for_device(rows, row)
    site = rows.devices_by_site[row.site]
    others = (each for each in site if each is not device and each.state not in GONE_STATES)
    reports = (status for each in others if not each.sickness for status in _data(rows, row, each))
    return any(each.role != "none" and not (each.hold or each.is_damaged) for each in reports)


def _may_have_quorum(rows: FleetRows, site: str) -> bool:
    """Return whether a site may still reach a quorum; offline voters may just be booting."""
    document = rows.ledger.voters.get(site)
    voters = document.voters if document else ()
    possible = {e.id for e in rows.devices_by_site.get(site, ()) if e.state not in GONE_STATES}
    return len(possible.intersection(voters)) >= quorum_size(len(voters))


def _data(rows: FleetRows, row: ReplicaRow, device: NodeRow) -> list[DataStatus]:
    """Return what a device reports about a replica's replicated volumes."""
    names = replicated.replicated_volumes(rows.ledger.deployments[row.deployment], row.slot)
    return [each for each in device.data or () if replicated.describes(each, row.slot, names)]
