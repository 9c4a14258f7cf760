"""Loads the failover state from disk, and saves it before any decision takes effect."""

from collections.abc import Callable

from msgspec.structs import replace

from edge.errors import StoreError
from edge.names import Slot, deployment_of, workload_of
from node.desired.agent import Agent
from node.desired.site_config import SiteConfig
from node.failover import unsaved
from node.failover.models import FailoverInput, FailoverOutcome
from node.failover.owners import OwnershipTable, SavedFailoverState
from node.failover.state_machine import FailoverStateMachine
from node.failover.state_store import STATE_FILE, FailoverStore
from node.lease.protocol import JobRunRecord, Voter


class FailoverStateSaver:
    """Keeps the replica owners and this device's lease votes on the disk."""

    def __init__(
        self,
        agent: Agent,
        store: FailoverStore,
        clock: Callable[[], float],
        drop_unsent_messages: Callable[[], None],
    ) -> None:
        """Load the saved replica owners and lease votes.

        ``drop_unsent_messages`` must discard the queued lease messages. It is called if they grant
        a longer lease than this device was able to record on its disk.
        """
        self.agent = agent
        self.store = store
        self.clock = clock
        self.drop_unsent_messages = drop_unsent_messages
        self.reverted: set[Slot] = set()
        """The replicas that the last iteration could not gain. No lease is requested for them."""
        self._unsaved: set[Slot] | None = None
        """While the state cannot be saved: the replicas whose votes are not on the disk."""
        now = clock()
        intact = self._load()
        self._saved = intact or SavedFailoverState()
        self.failover = self._restore(self._saved, now, is_damaged=intact is None)

    @property
    def is_saved(self) -> bool:
        """Return whether the last attempt to save has worked."""
        return self._unsaved is None

    def prune_votes(self, inputs: FailoverInput, site_config: SiteConfig, now: float) -> None:
        """Remove what this voter no longer needs to store about leases.

        The votes of deleted replicas are dropped. So is the copy note (the list of current copies)
        of a replica that is no longer ``strict``, because no lease holder updates it. The in-sync
        list of a deleted ``leader`` workload is kept, but marked as deleted.
        """
        voter = self.failover.voter
        voter.prune_deleted_replicas(self.agent.ledger.deleted_at, now)
        for slot in [*map(Slot, voter.copy_notes)]:
            note = voter.copy_notes[slot]
            if note.in_sync:
                if self._is_deleted(slot):
                    deleted = replace(note.in_sync, is_deleted=True)
                    voter.copy_notes[slot] = replace(note, in_sync=deleted)
                continue
            movable = inputs.movable.get(slot)
            exists = movable or site_config.has_fixed_replica(slot)
            if exists and not (movable and movable.is_strict):
                del voter.copy_notes[slot]

    def _is_deleted(self, slot: Slot) -> bool:
        """Return whether an operator has deleted a workload, or its whole deployment."""
        ledger = self.agent.ledger
        if newest := ledger.site_revisions.get(deployment_of(slot)):
            return workload_of(slot) not in newest.workloads_by_name
        return deployment_of(slot) in ledger.deleted_at

    def save_decision(
        self, outcome: FailoverOutcome, previous: FailoverOutcome, before: OwnershipTable
    ) -> FailoverOutcome:
        """Save the failover state, and return the outcome that the device may act on.

        If saving fails, this device's new takeovers and votes are left out. The owners then revert
        to ``before`` and the leases to ``previous``, which are both from the last iteration.
        """
        self.reverted = set()
        if self.save():
            return outcome
        me = self.failover.me
        ownership = self.failover.ownership
        self.reverted = unsaved.revert_gains(ownership, before, me)
        slots = self.reverted.union(self._unsaved or ())
        return unsaved.limit_outcome(outcome, previous, ownership, slots, me)

    def save(self) -> bool:
        """Save the replica owners and this device's lease votes; return whether that worked.

        After a failure, the caller must not start a takeover or send a vote that is not on the disk
        (`node.failover.unsaved`).
        """
        voter = self.failover.voter
        state = self.failover.persistent_state
        self.store.write_copy_notes(voter.copy_notes)
        try:
            self.store.write_survey_end(voter)
            self.store.write_lease_votes(dict(voter.promises))
            self.store.write_uninformed(is_uninformed=voter.is_uninformed(self.clock()))
            self.store.write(state)
            self.store.write_leader_notes(voter.copy_notes, self.clock())
        except StoreError as error:
            self.agent.emit_event("failed", "store", str(error))
            saved = self._saved if self.store.has_lease_votes(voter.promises) else None
            self._unsaved = unsaved.unsaved_votes(saved or SavedFailoverState(), state)
            self._unsaved.update(map(Slot, self.store.unsaved_lists(voter.copy_notes)))
            if voter.revert_lease_length(self._saved.longest, self.clock()):
                self.drop_unsent_messages()
            return False
        self._saved = state
        self._unsaved = None
        return True

    def _load(self) -> SavedFailoverState | None:
        """Return the saved failover state, or None if its file is damaged."""
        try:
            return self.store.read()
        except StoreError as error:
            # The failover plan and the neighbours' claims will restore the terms.
            self.agent.emit_event("damaged", STATE_FILE.name, str(error))
            return None

    def _restore(
        self, saved: SavedFailoverState, now: float, *, is_damaged: bool
    ) -> FailoverStateMachine:
        me = self.agent.device.identity.device
        notes = {slot: JobRunRecord(*each) for slot, each in saved.notes.items()}
        voter = Voter(me=me, terms=dict(saved.promised), notes=notes)
        voter.copy_notes |= self.store.copy_notes | self.store.leader_notes
        voter.limit.record = self.store.limit
        if is_damaged or self.store.is_uninformed:
            voter.mark_uninformed(now)
        voter.record_lease_length(saved.longest, now)
        voter.restore_votes(self.store.read_lease_votes(), self.store.survey_ends_at, now)
        owners = OwnershipTable(owners=dict(saved.owners))
        return FailoverStateMachine(me=me, started_at=now, voter=voter, ownership=owners)
