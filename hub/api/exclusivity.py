"""Marks the ``strict`` replicas of which a copy without a lease may still run.

No voter can stop a container from before the change to ``strict``. Only its device can confirm that
it is gone.
"""

from collections.abc import Iterable, Iterator, Mapping
from functools import cache

from edge import conditions
from edge.api.nodes import ReplicaRow
from edge.documents import Deployment
from edge.model import ReplicaStatus
from edge.names import parts_of
from edge.text_utils import join_truncated
from hub.fleet.devices import DeviceStatus
from hub.placement.fencing import device_has_document
from hub.store.state import FleetView

FailoverModes = Mapping[int, str]
"""A workload's ``failover`` in each stored revision."""


def with_exclusivity(rows: Iterable[ReplicaRow], view: FleetView) -> Iterator[ReplicaRow]:
    """Add the condition `conditions.NOT_EXCLUSIVE` to the rows that need it."""

    @cache
    def failover_modes(deployment: str, workload: str) -> FailoverModes:
        documents = (each.document for each in view.cache.history.revisions(deployment))
        revisions = (each for each in documents if isinstance(each, Deployment))
        return {e.version: w.failover for e in revisions for w in e.workloads if w.name == workload}

    @cache
    def devices_by_site() -> Mapping[str, list[DeviceStatus]]:
        sites: dict[str, list[DeviceStatus]] = {}
        for device in (each for each in view.statuses.values() if not each.is_revoked):
            sites.setdefault(device.site, []).append(device)
        return sites

    for row in rows:
        modes = failover_modes(row.deployment, row.workload)
        if modes.get(row.wanted) != "strict" or {*modes.values()} == {"strict"}:
            yield row
            continue
        sites = [row.site] if "~" in row.slot else devices_by_site()
        devices = (each for site in sites for each in devices_by_site()[site])
        names = join_truncated(
            device.name
            for device in devices
            if any(_is_unleased_copy(each, row, modes) for each in device.replicas)
            or (device.site == row.site and _may_have_taken_over(view, device, row, modes))
        )
        problem = f"not yet exclusive: a copy without a lease may still run on {names}"
        condition = conditions.create(conditions.NOT_EXCLUSIVE, "unconfirmed", problem=problem)
        yield row.with_note(problem, condition) if names else row


def _is_unleased_copy(status: ReplicaStatus, row: ReplicaRow, modes: FailoverModes) -> bool:
    if (status.deployment, status.workload) != (row.deployment, row.workload):
        return False
    is_same = status.slot == row.slot or parts_of(status.slot)[1] != parts_of(row.slot)[1]
    return is_same and (status.old_running or modes.get(status.version, "strict") != "strict")


def _may_have_taken_over(
    view: FleetView, device: DeviceStatus, row: ReplicaRow, modes: FailoverModes
) -> bool:
    """Return whether a device may have started an ``available`` copy since its last report."""
    stream = f"deployment/{row.deployment}"
    known = next((each.version for each in device.held if each.stream == stream), 0)
    if known < row.wanted and modes.get(known) == "available":
        return True
    plan = view.ledger.plans.get(device.site)
    revision = view.cache.history.deployment(row.deployment, known)
    if device.is_reporting or not (plan and revision) or device_has_document(device, plan):
        return False
    has_confirmed = any(each.slot == row.slot for each in device.replicas)
    return not has_confirmed and "available" in {modes.get(known), modes.get(revision.fallback)}
