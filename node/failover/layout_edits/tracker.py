"""The failover loop's steps for updates that rename or regroup replicas, or change failover."""

from collections.abc import Callable, Container, Mapping

from msgspec.structs import replace

from edge.names import Slot
from netmesh.view import MeshView
from node.desired.agent import Agent
from node.desired.site_config import MovableReplica, SiteConfig
from node.desired.site_decision import FailoverDecision
from node.failover.claims import OwnershipClaim
from node.failover.layout_edits.pinning import PinnedReplicas
from node.failover.layout_edits.rename_rollback import RenameRollback
from node.failover.layout_edits.successors import SuccessorTracker
from node.failover.models import FailoverInput, FailoverOutcome, LocalReplicaState
from node.failover.revision_exchange import RevisionExchange


class LayoutEditTracker:
    """Connects `pinning`, `successors` and `rename_rollback` to the failover loop."""

    def __init__(
        self,
        agent: Agent,
        site_config: SiteConfig,
        revisions: RevisionExchange,
        view: Callable[[], MeshView],
        clock: Callable[[], float],
    ) -> None:
        """Create the trackers, and let the agent ask which old replicas must keep running."""
        failover = revisions.failover
        self._voter = failover.voter
        self._revisions = revisions
        self._view = view
        self._pinned = PinnedReplicas(agent, failover, site_config, revisions)
        self._renames = RenameRollback(agent)
        self._successors = SuccessorTracker(agent, failover.leasing, view, clock, self._renames)
        agent.serving_predecessors = self._successors.serving_predecessors

    @property
    def wake_at(self) -> float | None:
        times = (self._pinned.wake_at, self._renames.wake_at)
        return min((each for each in times if each is not None), default=None)

    def obsolete_takeovers(
        self,
        view: MeshView,
        outcome: FailoverOutcome,
        local_state: Callable[[Slot], LocalReplicaState],
    ) -> list[Slot]:
        """Return the takeovers to give up, because an update has switched their failover off."""
        return self._pinned.obsolete_takeovers(view, outcome, local_state)

    def follow_failed_renames(self, leased: Container[str], now: float) -> None:
        """Roll back failed renames if the hub is unreachable, and let the old names get leases.

        ``leased`` has the replicas whose leases this device holds.
        """
        self._renames.step(leased, now)
        self._voter.restored = self._renames.admitted_predecessors(self._revisions.records)

    def unlisted_replicas(self) -> dict[Slot, int]:
        """Return the term of each ``strict`` replica that runs here under its pre-rename name."""
        return self._successors.kept_offline()

    def prepare_decision(
        self, movable: Mapping[Slot, MovableReplica], on_desired_change: Callable[[], None]
    ) -> None:
        """Update the state about layout edits; call this before the state machine runs.

        It saves the terms of the replicas whose failover was switched off, and tells the lease
        manager which replicas were renamed. ``movable`` has the replicas that can fail over.
        ``on_desired_change`` is called if the set of replicas that must keep running under an old
        name has changed.
        """
        self._pinned.keep_terms(movable)
        self._successors.step(movable, on_desired_change)

    def update_waits(self, inputs: FailoverInput, now: float) -> None:
        """Find the local replicas that must wait until their ``strict`` copy elsewhere stops."""
        self._pinned.step(inputs, now)

    def amend_decision(
        self, decision: FailoverDecision, outcome: FailoverOutcome
    ) -> FailoverDecision:
        """Return the failover decision with the waits and stops that layout edits require.

        A replica that has left ``strict`` mode waits until its old container elsewhere has stopped.
        A renamed replica stops under one name so that it can run under the other. A replica whose
        failover was switched off may be removed here if a neighbour owns it.
        """
        replaced = self._successors.replaced
        duplicates = self._pinned.duplicates(self._view(), outcome.leases)
        ownership = replace(
            decision.ownership,
            reverted=self._renames.reverted,
            handed_over=decision.ownership.handed_over.union(replaced, duplicates),
        )
        return replace(
            decision,
            ownership=ownership,
            waits={**self._pinned.waits, **decision.waits},
            lapsed=decision.lapsed | replaced,
        )

    def extra_claims(self, leased: Container[Slot]) -> dict[Slot, OwnershipClaim]:
        """Return the claims to gossip for local replicas whose failover was switched off.

        Without them, a neighbour that has missed that update could start a second copy. ``leased``
        has the replicas whose leases this device holds.
        """
        return self._pinned.stopping_claims(leased) | self._pinned.dormant_claims()
