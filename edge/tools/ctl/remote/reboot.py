"""Reboots a device through a remote call, and reads its progress."""

import os
from collections.abc import Collection, Generator, Iterable, Iterator
from contextlib import suppress

from msgspec.structs import replace

from edge.api.nodes import NodeRow, ReplicaRow
from edge.errors import EdgeError
from edge.events import audit
from edge.model import conditions
from edge.names import NodeName
from edge.placement import disk_space, volumes
from edge.remote.bodies import RebootProgress, RebootRequest
from edge.tools.ctl.failover.takeovers import FailureSimulator, SiteSnapshot
from edge.tools.ctl.fleet import device_rows
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import exit_code_for
from edge.tools.ctl.remote import call_client
from edge.tools.ctl.remote.progress import CONNECTION_ERRORS, read_progress
from edge.util.text_utils import join_truncated


def describe_downtime(fleet: Fleet, node: NodeRow, rows: Collection[NodeRow]) -> Iterator[str]:
    """Yield a line for each replica that cannot move, and warnings about the reboot's risks."""
    if node.facts and disk_space.disk_full_warning(node.facts.disk, node.facts.disk_total):
        risk = f"the disk of {node.name} is full, so its containers may not start again"
        yield f"warning: {risk}; `edgectl doctor` shows how to free space"
    deployments = fleet.snapshot.deployments().values()
    workloads = {(d.name, each.name): each for d in deployments for each in d.workloads}
    image_volumes = {each.slot for each in node.volumes or () if each.from_image}
    replicas = fleet.snapshot.replicas()
    obstacles = _find_obstacles(fleet, node, rows, replicas)
    for row in replicas:
        workload = workloads.get((row.deployment, row.workload))
        if row.node != node.name or workload is None or workload.run:
            continue
        if workload.leader:
            step = "hands over, and " if conditions.is_leader(row) else ""
            yield f"{node.name}: {row.slot} {step}stops once enough other copies are in sync"
        elif volumes.written_data_sources(workload) or row.slot in image_volumes:
            yield f"{node.name}: {row.slot} has data here, and is down until the device is back"
        elif why := obstacles.get(row.slot, "it does not fail over"):
            problem = f"{row.slot} cannot move ({why})"
            yield f"{node.name}: {problem}, and is down until the device is back"


def _find_obstacles(
    fleet: Fleet, node: NodeRow, rows: Iterable[NodeRow], replicas: Iterable[ReplicaRow]
) -> dict[str, str]:
    """Return for each replica that may fail over why no neighbour can take it, or ""."""
    peers = [e for e in rows if e.site == node.site]
    deployments = fleet.snapshot.deployments().values()
    site = SiteSnapshot(
        name=node.site,
        nodes=device_rows.scheduler_views(peers, fleet.ledger),
        running=device_rows.current_replica_assignments(replicas, deployments),
        ids={NodeName(each.name): each.id for each in peers},
        voters=(),
        colocated=frozenset(each.name for each in deployments if each.together),
    )
    obstacles: dict[str, str] = {}
    for each in FailureSimulator(site).takeovers(NodeName(node.name)):
        why = join_truncated((f"{n}: {text}" for n, text in each.reasons.items()), separator="; ")
        obstacles[each.slot] = "" if each.standby else why or "its site has no other device"
    return obstacles


def request_reboot(fleet: Fleet, node: str, *, now: bool) -> Generator[RebootProgress | None]:
    """Yield the device's reports, and None whenever the call has to be opened again."""
    request = RebootRequest(id=os.urandom(8).hex(), now=now)
    has_answered = False
    while True:
        stream = None
        try:
            stream = call_client.open_call(fleet, node, "reboot", request)
            for progress in read_progress(stream, node, RebootProgress):
                has_answered = True
                has_started = progress.state in {"rebooting", "recovering"}
                request = replace(request, has_started=has_started)
                yield progress
        except EdgeError as error:
            if stream and stream.was_refused:
                with suppress(EdgeError):  # the device's event also records it
                    call_client.log_outcome(fleet, node, audit.REBOOT_REFUSED_ACTION)
            if not has_answered or exit_code_for(error) not in CONNECTION_ERRORS:
                raise
        yield None
