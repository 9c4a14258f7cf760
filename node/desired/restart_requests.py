"""Finds the planned restarts that a ``busy`` probe with ``updates = true`` can delay.

An update or a rotation makes a request, and waits until `node.busy` has answered it. So does the
first start of a workload that a busy application will need, such as its first migration.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Literal

from msgspec import Struct

from edge.documents import Deployment
from edge.names import workload_of
from edge.restarts import busy
from edge.runs import dependencies
from node.containers.replica import Blocker, Replica
from node.rollout.revision_rules import DeploymentsByRevision

RestartReason = Literal["update", "secret"]
PROBE_HOLD = Blocker("busy-probe", "blocks update", "asking whether the application is busy")


class RestartRequest(Struct, frozen=True, order=True):
    """A replica that is due for a new container."""

    slot: str
    reason: RestartReason
    revision: int
    """The revision that the new container will have."""
    is_first_start: bool = False

    @property
    def subject(self) -> str:
        """Return the name by which ``busy`` probes list what they can delay."""
        workload = workload_of(self.slot)
        return first_start_subject(workload) if self.is_first_start else workload


RestartHolds = Mapping[RestartRequest, Blocker | None]
"""None lets a restart go ahead. A request that is not listed yet has `PROBE_HOLD`."""


def is_protected(deployment: str, workload: str, revisions: Iterable[Deployment]) -> bool:
    """Return whether any of ``revisions`` lets a ``busy`` probe delay a workload's restart."""
    return any(busy.is_protected(each, workload) for each in revisions if each.name == deployment)


def first_start_subject(workload: str) -> str:
    """Return the `RestartRequest.subject` of a first start.

    It has its own name, because an application never delays the start of what it needs already.
    """
    return f"+{workload}"


def first_start_requests(
    replicas: Iterable[Replica], revisions: DeploymentsByRevision
) -> Iterator[RestartRequest]:
    """Yield a request for each protected service or run-once job among ``replicas``, which are new.

    A replica that has come from another device never waits.
    """
    for replica in replicas:
        if replica.holds or replica.version == 1 or replica.term > 1:
            continue
        name = replica.workload.name
        workloads = revisions[replica.deployment, replica.version].workloads_by_name
        is_due = not replica.workload.run or dependencies.is_run_once_job(name, workloads)
        if is_due and is_protected(replica.deployment, name, revisions.values()):
            yield RestartRequest(replica.slot, "update", replica.version, is_first_start=True)
