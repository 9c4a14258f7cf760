"""The daemon's entry points to replication. The rest is imported when the site first needs it."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from edge import control_labels
from edge.model import ReplicaStatus
from edge.model.replication import DataStatus
from edge.trust import Ledger
from node.failover.loop import FailoverLoop

if TYPE_CHECKING:
    from node.replication.service import ReplicationService


def is_needed(ledger: Ledger) -> bool:
    """Return whether a device knows of a workload that is replicated, or whose data must move."""
    node = ledger.nodes.get(ledger.me)
    if node is not None and control_labels.drain_mode(node.labels) is not None:
        return True
    workloads = (
        each for deployment in ledger.deployments.values() for each in deployment.workloads
    )
    return any(each.replicate or control_labels.has_move_request(each) for each in workloads)


class ReplicationActivator:
    """Creates the `ReplicationService` on demand, which saves memory on all other devices."""

    def __init__(self, build: Callable[[FailoverLoop], "ReplicationService"]) -> None:
        self._build = build
        self._revision = -1
        self.service: ReplicationService | None = None

    def load(self, loop: FailoverLoop) -> "ReplicationService":
        """Return the service, and make it part of the failover loop."""
        if self.service is None:
            self.service = self._build(loop)
            loop.data = self.service.coordinator
            loop.wakeup.set()
        return self.service

    def load_if_needed(self, loop: FailoverLoop) -> None:
        """Load the service if the device has stored data roles, or its documents ask for it."""
        ledger = loop.agent.ledger
        if self.service is None and ledger.revision != self._revision:
            is_first = self._revision < 0
            self._revision = ledger.revision
            if is_needed(ledger) or (is_first and loop.store.has_replication()):
                self.load(loop)

    def statuses(self) -> tuple[DataStatus, ...]:
        return self.service.coordinator.statuses() if self.service else ()

    def annotate(self, statuses: tuple[ReplicaStatus, ...]) -> tuple[ReplicaStatus, ...]:
        return self.service.coordinator.annotate(statuses) if self.service else statuses

    def is_replacing(self, deployment: str, volume: str) -> bool:
        return self.service is not None and self.service.coordinator.is_replacing(
            deployment, volume
        )

    def invalidate_volumes(self) -> None:
        """Note that a remote call may have created or removed a volume."""
        if self.service:
            self.service.volumes.invalidate()
            self.service.coordinator.loop.wakeup.set()
