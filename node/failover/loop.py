"""The failover I/O loop: feeds the state machine, saves its state and acts on it.

Each iteration reads the mesh and the local containers, decides, writes, and only then acts. Replica
ownership is on disk before a container starts or a lease grant is sent.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Protocol

from msgspec.structs import replace

from edge import site_features
from edge.conditions import BOOT_WAIT_REASON
from edge.errors import RuntimeFailure, StoreError
from edge.model import Neighbour
from edge.names import Slot
from edge.runs import attempts
from netmesh.view import MeshView, SiteMemberList
from node.containers.container_spec import TUTTI_PREFIX
from node.containers.processes import Conmon, find_conmons, process_start_time
from node.containers.replica import OtherRuns
from node.desired.agent import Agent
from node.desired.site_config import SiteConfig
from node.desired.site_decision import DataDecision, FailoverDecision
from node.failover import (
    colocation,
    restarts,
    sick_devices,
    stopped_replicas,
    takeover_order,
    unsaved,
)
from node.failover.claims import OWNERSHIP_CLAIM_TOMBSTONE, ReplicaOwnershipAnnouncer, Side
from node.failover.drains import DrainedReplicas
from node.failover.guarded_containers import GuardedContainers, InspectContainerCallback
from node.failover.history import NO_HISTORY
from node.failover.layout_edits.pinning import PinnedReplicas
from node.failover.layout_edits.rename_rollback import RenameRollback
from node.failover.layout_edits.successors import SuccessorTracker
from node.failover.models import (
    DOWNTIME_GOSSIP_KEY,
    FailoverEvent,
    FailoverInput,
    FailoverOutcome,
    LocalReplicaState,
)
from node.failover.moving_data import MovingData
from node.failover.owners import OwnershipTable, ReplicaOwner, SavedFailoverState
from node.failover.power_cuts import PowerCutGuard
from node.failover.reporting import site_view, unsteady_link
from node.failover.reporting.events import PeerEventTracker
from node.failover.reporting.site_view import HeartbeatForwarder, IndirectPeerReportTimer
from node.failover.revision_exchange import RevisionExchange
from node.failover.sick_devices import ContainerFence, VerdictExchange
from node.failover.state_machine import FailoverStateMachine
from node.failover.state_store import DOWNTIME_FILE_NAME, STATE_FILE, FailoverStore
from node.failover.unstartable import is_unstartable
from node.failover.update_permits import (
    GossipPublisher,
    GossipSender,
    PermitExchangeInput,
    UpdatePermitExchange,
)
from node.lease import protocol
from node.lease.guard import LeaseGuard, wait_until
from node.lease.manager import OutgoingLeaseMessage
from node.lease.protocol import JobRunRecord, Voter
from node.rollout import budget_messages
from node.rollout.disruption_budget import PeerMessage
from node.rollout.limits import ReplicaOwnership
from node.rollout.older_releases.inferred_revisions import (
    current_announcements,
    superseded_announcements,
)
from node.rollout.revision_rules import missing_rollback_targets
from node.rollout.update_permits import UpdatePermits

if TYPE_CHECKING:
    from node.desired.site_needs import SiteReadiness
    from node.failover.downtime_exchange import DowntimeExchange
    from node.failover.readiness import ReadinessExchange

IDLE_POLL_INTERVAL = 5.0
"""Seconds between iterations of the failover loop when nothing happens."""
RETRY_DELAY = 1.0
"""Seconds before a failed write is retried."""
MAX_INBOX_SIZE = 256
"""The most neighbour messages queued between two iterations; dropped ones are resent."""


class FailoverMesh(GossipSender, Protocol):
    """The part of `netmesh.mesh` that the failover loop uses."""

    @property
    def view(self) -> MeshView:
        """Return the latest list of the site's devices and their liveness."""

    def set_roster(self, roster: SiteMemberList) -> None:
        """Set the devices that belong to the site."""

    def leave(self) -> None:
        """Announce to all peers that this device is leaving."""


class DataRules(Protocol):
    """The part of `node.replication` that the failover loop uses."""

    decision: DataDecision
    wake_at: float | None
    stuck: frozenset[Slot]

    def step(self, failover: FailoverInput, now: float) -> FailoverInput:
        """Return the failover input with the constraints that follow from the replicas' data."""


@dataclass(slots=True, kw_only=True)
class FailoverLoop:
    """Runs failover for this device; ``clock`` is CLOCK_BOOTTIME."""

    agent: Agent
    mesh: FailoverMesh
    leases: LeaseGuard
    store: FailoverStore
    port: int
    clock: Callable[[], float]
    on_desired_change: Callable[[], None]
    """Called when the replicas that should run here have changed."""
    request_report: Callable[[], None]
    """Called when the hub should get a new report about the neighbours."""
    on_owner_change: Callable[[], None]
    """Called when a replica's owner changed, so that the local status file is refreshed."""
    wakeup: asyncio.Event
    """Set when documents, containers or neighbours changed, to run the loop again."""
    on_takeover_likely: Callable[[], None] = lambda: None
    """Called while a peer is possibly down and this device is a standby for its replicas."""
    forward_interval: float = site_view.HEARTBEAT_FORWARD_INTERVAL
    """Seconds between reports that only forward neighbours' heartbeats."""
    process_started_at: Callable[[int], float | None] = process_start_time
    """Returns when the process with a PID started, or None if it has ended."""
    find_conmons: Callable[[], Iterable[Conmon]] = lambda: find_conmons(f"{TUTTI_PREFIX}-")
    """Returns the monitors of the running containers, without asking Podman."""
    side: Side = Side.UNKNOWN
    """How well this device is connected now; measured only on devices with replicated data."""
    is_leaving: bool = False
    restart_grace: int = 0
    """The seconds that this daemon has announced for its restart, or 0."""
    outcome: FailoverOutcome = field(default_factory=FailoverOutcome)
    site_config: SiteConfig = field(init=False)
    failover: FailoverStateMachine = field(init=False)
    revisions: RevisionExchange = field(init=False)
    permits: UpdatePermitExchange = field(init=False)
    drained: DrainedReplicas = field(init=False)
    downtime: "DowntimeExchange | None" = None
    """None until a device of the site plans a downtime, to save memory."""
    data: DataRules | None = None
    """None until the site replicates or moves data, to save memory."""
    load_data_rules: Callable[[], None] = lambda: None
    """Called before each iteration, to set `data` if it is needed."""
    _permit_inbox: deque[PeerMessage] = field(default_factory=lambda: deque(maxlen=MAX_INBOX_SIZE))
    _guarded: GuardedContainers = field(init=False)
    _power_cuts: PowerCutGuard = field(init=False)
    _readiness: "ReadinessExchange | None" = None
    _pinned: PinnedReplicas = field(init=False)
    _moving: MovingData = field(init=False)
    _forwarder: HeartbeatForwarder = field(init=False)
    _detours: IndirectPeerReportTimer = field(init=False)
    _renames: RenameRollback = field(init=False)
    _successors: SuccessorTracker = field(init=False)
    _verdicts: VerdictExchange = field(init=False)
    _fence: ContainerFence = field(init=False)
    _unsent: list[OutgoingLeaseMessage] = field(default_factory=list)
    """Lease replies and requests that wait for the next iteration."""
    _inbox: deque[tuple[str, bytes]] = field(default_factory=lambda: deque(maxlen=MAX_INBOX_SIZE))
    _roster: SiteMemberList = field(default_factory=SiteMemberList)
    _announcer: ReplicaOwnershipAnnouncer = field(default_factory=ReplicaOwnershipAnnouncer)
    _peer_events: PeerEventTracker = field(default_factory=PeerEventTracker)
    _step_at: float = 0.0
    _saved: SavedFailoverState = field(init=False)
    _unsaved: set[Slot] | None = None
    """While the state cannot be saved: the replicas whose votes are not on the disk."""
    _reverted: set[Slot] = field(default_factory=set)
    """The replicas that the last iteration could not gain. Their leases must not be requested."""
    _sleep: asyncio.Timeout | None = None
    _busy_while_leaving: frozenset[str] = frozenset()
    _owners: dict[Slot, ReplicaOwner] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Restore the saved replica owners, lease votes and leases."""
        now = self.clock()
        self.site_config = SiteConfig(
            ledger=self.agent.ledger,
            port=self.port,
            revisions=lambda: self.agent.revisions,
            running=lambda: {slot: each.version for slot, each in self.agent.assigned.items()},
            announced=self._announced_revisions,
            recorded=lambda: self.revisions.revisions,
        )
        intact = self._load_state()
        saved = intact or SavedFailoverState()
        me = self.agent.device.identity.device
        notes = {slot: JobRunRecord(*each) for slot, each in saved.notes.items()}
        voter = Voter(me=me, terms=dict(saved.promised), notes=notes)
        voter.copy_notes |= self.store.copy_notes
        if intact is None or self.store.is_uninformed:
            voter.mark_uninformed(now)
        voter.record_lease_length(saved.longest, now)
        self._saved = saved
        owners = OwnershipTable(owners=dict(saved.owners))
        self.failover = FailoverStateMachine(me=me, started_at=now, voter=voter, ownership=owners)
        gossip = GossipPublisher(self.mesh)
        self.revisions = RevisionExchange(self.agent, self.failover, self.store.disk, gossip)
        permits = UpdatePermits(me=me, name=self.agent.device.name, started_at=now)
        self.permits = UpdatePermitExchange(agent=self.agent, mesh=self.mesh, permits=permits)
        self._power_cuts = PowerCutGuard(self.agent, self.mesh, self.store, self.failover)
        self._pinned = PinnedReplicas(self.agent, self.failover, self.site_config, self.revisions)
        self._moving = MovingData(me=me, gossip=GossipPublisher(self.mesh))
        self._forwarder = HeartbeatForwarder(me=voter.me, interval=self.forward_interval)
        self._detours = IndirectPeerReportTimer(interval=self.forward_interval)
        self.drained = DrainedReplicas(self.agent, GossipPublisher(self.mesh))
        self._verdicts = VerdictExchange(agent=self.agent, gossip=GossipPublisher(self.mesh))
        self._fence = ContainerFence(guard=self.leases, find_conmons=self.find_conmons)
        self._renames = RenameRollback(self.agent)
        self._successors = SuccessorTracker(
            self.agent, self.failover.leasing, lambda: self.mesh.view, self.clock, self._renames
        )
        self.agent.serving_predecessors = self._successors.serving_predecessors
        voter.restore_votes(self.store.read_lease_votes(), self.store.survey_ends_at, now)
        self._guarded = GuardedContainers(self.agent, self.leases, self.failover, self.clock)
        self._guarded.restore_leases(self.site_config)
        if self.store.disk.exists(DOWNTIME_FILE_NAME):
            self.load_downtime()

    def load_downtime(self) -> "DowntimeExchange":
        """Return the record of the site's planned downtime, loading it on first use."""
        if self.downtime is None:
            from node.failover.downtime_exchange import DowntimeExchange  # noqa: PLC0415 - memory

            self.downtime = DowntimeExchange(self.agent, self.mesh, self.store, self.failover)
        return self.downtime

    async def run(self) -> None:
        """Run until cancelled; between full iterations, only maintain the leases."""
        while True:
            self.wakeup.clear()
            self._step_at = self.step()
            while not self.wakeup.is_set() and self.clock() < self._step_at:
                with suppress(TimeoutError):
                    async with asyncio.timeout(None) as self._sleep:
                        self._reschedule_sleep()
                        await self.wakeup.wait()
                if not self.wakeup.is_set() and not self.maintain_leases():
                    break

    def _reschedule_sleep(self) -> None:
        """Move the loop's wake-up to the next iteration or lease deadline, whichever is first."""
        if self._sleep is not None and not self._sleep.expired():
            remaining = min(self._step_at, self.next_lease_deadline()) - self.clock()
            now = asyncio.get_running_loop().time()
            with suppress(RuntimeError):  # no longer sleeping: shutting down
                self._sleep.reschedule(now + max(0.0, remaining))

    def next_lease_deadline(self) -> float:
        """Return when a lease or a lease request next needs attention."""
        deadline = self.failover.leasing.next_request_time(self.clock())
        return float("inf") if deadline is None else deadline

    def receive(self, messages: Iterable[tuple[str, bytes]]) -> None:
        """Handle neighbours' messages; the next iteration acts on any changes."""
        self._inbox.extend(messages)
        if not self.maintain_leases():
            self.wakeup.set()
        self._reschedule_sleep()

    def maintain_leases(self) -> bool:
        """Answer lease requests and renew leases; return False if a full iteration is needed.

        Most wake-ups are only for leases, and this is cheaper than `step`, which examines every
        replica.
        """
        now = self.clock()
        leasing = self.failover.leasing
        self._unsent += [*self._process_inbox(now), *leasing.renew(now)]
        held = leasing.held_leases(now)
        is_same = held.keys() == self.outcome.leases.keys()
        is_same &= leasing.previous_job_runs(now) == self.outcome.notes
        if self._permit_inbox or leasing.was_lease_recently_denied or not is_same:
            return False
        if self._unsent:
            if not self._save_state():
                return False
            self._send(unsaved.limit_messages(self._unsent, self._reverted))
            self._unsent.clear()
        if held == self.outcome.leases:
            return True
        self.outcome = replace(self.outcome, leases=held)
        return self._guarded.update(self.outcome)

    def step(self) -> float:
        """Run one failover iteration: read, decide, save, act. Return when the next is due."""
        now = self.clock()
        self._update_roster()
        outgoing = [*self._unsent, *self._process_inbox(now)]
        self._unsent.clear()
        view = self.mesh.view
        self._report_changes(view, now)
        restarts.apply_announcements(self.failover.leasing, self.restart_grace, view, now)
        before = self.failover.ownership.copy()
        self._release_replicas(view)
        self._forget_outdated_announcements()
        self.revisions.step(view, now)
        self._renames.step(self.outcome.leases, now)
        self.failover.voter.restored = self._renames.admitted_predecessors(self.revisions.records)
        inputs = self._constrained_input(view, now)
        self._pinned.keep_terms(inputs.movable)
        self._successors.step(inputs.movable, self.on_desired_change)
        outcome = colocation.run_grouped_failover(self.failover, inputs, now)
        self._pinned.step(inputs, now)
        self._prune_votes(inputs, now)
        outcome = self._save_decision(
            replace(outcome, messages=(*outgoing, *outcome.messages)), before
        )
        if outcome.unschedulable.keys() - self.outcome.unschedulable.keys():
            self.request_report()  # the event with the reason reaches the hub only with a report
        self.outcome = outcome
        self._power_cuts.record_history(inputs, outcome, now)
        holders = map(self.failover.ownership.owner_device_id, outcome.standby)
        if takeover_order.is_any_peer_suspected_down(holders, view):
            self.on_takeover_likely()
        self.agent.given_up.clear()
        self._emit(outcome.events)
        self._peer_events.track_failed_over_replicas(outcome.events, now)
        self._notify_of_owner_change()
        self._apply_site_decision()
        self._send(outcome.messages)
        self._announce(view, outcome)
        self.drained.announce(outcome.owned)
        permits_at = self._step_permits(view)
        self.revisions.step(view, now)
        self._fence.update(inputs.own_verdict, self.agent.site_decision.ownership.others, now)
        if not self._guarded.update(self.outcome) or self._unsaved is not None:
            return now + RETRY_DELAY
        return self._next_step_time(permits_at, now)

    def _report_changes(self, view: MeshView, now: float) -> None:
        """Emit the events about neighbours and killed containers, and request any due report."""
        observed = self.agent.observed
        recovered = self._peer_events.replica_recovered_events(self.outcome.owned, observed, now)
        if events := (*self._peer_events.peer_state_change_events(view), *recovered):
            self._emit(events)
            self.request_report()
        if self._guarded.emit_kills():
            self.request_report()
        unsteady_link.update_problem(self.agent.problems, view, self._roster)
        if self._verdicts.step(view, now):
            self.request_report()
        if self._forwarder.is_due(view, now) or self._detours.is_due(view, now):
            self.request_report()

    def _save_decision(self, outcome: FailoverOutcome, before: OwnershipTable) -> FailoverOutcome:
        """Save the state behind an outcome, and return the part of it that may be acted on."""
        self._reverted = set()
        if self._save_state():
            return outcome
        me = self.failover.me
        ownership = self.failover.ownership
        self._reverted = unsaved.revert_gains(ownership, before, me)
        slots = self._reverted.union(self._unsaved or ())
        return unsaved.limit_outcome(outcome, self.outcome, ownership, slots, me)

    def _prune_votes(self, inputs: FailoverInput, now: float) -> None:
        """Forget deleted replicas, and the notes on copies that no holder updates any more."""
        voter = self.failover.voter
        voter.prune_deleted_replicas(self.agent.ledger.deleted_at, now)
        for slot in [*map(Slot, voter.copy_notes)]:
            movable = inputs.movable.get(slot)
            exists = movable or self.site_config.has_fixed_replica(slot)
            if exists and not (movable and movable.is_strict):
                del voter.copy_notes[slot]

    def _next_step_time(self, permits_at: float | None, now: float) -> float:
        data_at = self.data.wake_at if self.data else None
        times = (
            self.outcome.wake_at,
            permits_at,
            data_at,
            self._power_cuts.wake_at,
            self._pinned.wake_at,
            self._renames.wake_at,
            now + IDLE_POLL_INTERVAL,
        )
        return min(each for each in times if each is not None)

    def _exchange_readiness(self, data: DataDecision) -> "SiteReadiness | None":
        """Return the state of the site's dependencies, or None if no revision has had any."""
        if self._readiness is None:
            revisions = self.agent.revisions.values()
            if not any(each.site_needs for revision in revisions for each in revision.workloads):
                return None
            from node.failover.readiness import ReadinessExchange  # noqa: PLC0415 - memory

            self._readiness = ReadinessExchange(self.agent, self.mesh, self._power_cuts.booted_at)
        return self._readiness.step(self.mesh.view, data, self.clock())

    def _constrained_input(self, view: MeshView, now: float) -> FailoverInput:
        """Return the failover input with the constraints of sickness, stops, reboots and data."""
        inputs = self._verdicts.constrain(
            self._build_input(view),
            self.failover.ownership.owner_device_ids(),
            self._power_cuts.with_image_volumes,
        )
        if stops := [each for each in self.agent.site_stops() if each.workloads]:
            held = stopped_replicas.held_replicas(
                inputs, self.failover.ownership, stops, self._power_cuts.with_image_volumes
            )
            inputs = replace(inputs, held=inputs.held | held)
        if self.downtime or any(DOWNTIME_GOSSIP_KEY in each for each in view.gossip.values()):
            inputs = self.load_downtime().step(inputs, now)
        self.load_data_rules()
        if self.data:
            inputs = self.data.step(inputs, now)
        awaited = set(self._power_cuts.waiting.values())
        inputs = self._power_cuts.hold_replicas(inputs, now)
        if awaited != set(self._power_cuts.waiting.values()):
            self.request_report()
        stored = self.data.decision.stored if self.data else ()
        return self._moving.step(inputs, self.failover.ownership, stored)

    async def check_container_may_start(
        self, slot: Slot, container: str, inspect: InspectContainerCallback, note: str = ""
    ) -> None:
        """Check that a container may start; raise `RuntimeFailure` if it may not.

        An at-most-once (``strict``) replica needs its lease, and a running watchdog to kill it
        when the lease expires. ``note`` identifies a job's attempt, which a majority of the lease
        quorum must record first.
        """
        if not self.replica_requires_lease(slot):
            return
        await self._guarded.add(slot, container, inspect)
        leasing = self.failover.leasing
        if note:
            self.record_job_run(slot, note)
            if not await wait_until(self.clock, lambda: leasing.is_note_recorded(slot, note)):
                problem = f"cannot start {slot}: too few quorum members recorded the job attempt"
                advice = "check that the site's devices can reach each other"
                if not site_features.has_transitions(self.agent.ledger.plan):
                    advice += ", and that they run the same version of edge-node"
                raise RuntimeFailure(f"{problem}; {advice}")
        self._guarded.require_lease(slot)  # again: the guard may have been slow

    def record_job_run(self, slot: Slot, note: str) -> None:
        """Ask the lease quorum to record that an at-most-once job started or ended."""
        self.failover.leasing.record_note(slot, note)
        self.wakeup.set()

    def replica_requires_lease(self, slot: Slot) -> bool:
        """Return whether a replica may only run under a lease."""
        movable = self.site_config.find_movable_replica(slot)
        if movable is None:  # a newer revision has removed it, but neighbours may not know that
            return any(e.slot == slot and e.is_at_most_once for e in self.agent.replicas())
        return movable.is_strict

    def neighbour_statuses(self) -> tuple[Neighbour, ...]:
        """Return the state of the neighbours, for this device's status report to the hub."""
        neighbours = site_view.build_neighbour_report(
            self.mesh.view, self._power_cuts.waiting.values()
        )
        return self._detours.record_report(neighbours)

    def status(self) -> dict[str, Any]:
        """Return the site's peers and replicas for ``edge-node status``."""
        view = self.mesh.view
        now = self.clock()
        names = {each.device: each.name for each in view.peers.values()}
        names[self.failover.me] = self.agent.device.name
        owners = self.failover.ownership.owners
        stuck = self.data.stuck if self.data else frozenset()
        boot_waits = dict.fromkeys(self._power_cuts.waiting, BOOT_WAIT_REASON)
        outcome = replace(self.outcome, waits={**boot_waits, **self.outcome.waits})
        return {
            "leaving": self.is_leaving,
            "handed_over": self.has_handed_over_all_replicas,
            "handover_ended": self.is_leaving and self.load_downtime().has_handover_ended(stuck),
            "peers": site_view.peer_status_rows(view, now),
            "slots": site_view.replica_status_rows(owners, outcome, names, view, now),
            "switches": dict(sorted(self.permits.wait_reasons_by_replica.items())),
        }

    def leave(self) -> None:
        """Start handing replicas over to neighbours, and announce that this device leaves."""
        self.is_leaving = True
        self.load_downtime()
        self.mesh.leave()
        self.wakeup.set()

    def _site_decision(self) -> FailoverDecision:
        """Return the last failover result in the form that the container reconciler needs."""
        outcome = self.outcome
        me = self.failover.me
        ownership = self.failover.ownership
        owners = ownership.owners.items()
        data = self.data.decision if self.data else DataDecision()
        standby = sorted({*outcome.standby, *map(Slot, data.standby - self.agent.assigned.keys())})
        replaced = self._successors.replaced
        settled = ReplicaOwnership(
            ours={str(slot): term for slot, term in outcome.owned.items()},
            versions={str(slot): each for slot, each in outcome.versions.items()},
            superseded=self._superseded_announcements(),
            recorded=self.revisions.revisions,
            admitted=self.revisions.admitted(),
            rolled_back=self.revisions.rolled_back(),
            writers=self.revisions.without_rolled_back(data.writers),
            reverted=self._renames.reverted,
            others=frozenset(slot for slot, each in owners if each.device not in {"", me}),
            handed_over=data.handed_over.union(
                self.drained.superseded(self.mesh.view),
                replaced,
                self._pinned.duplicates(self.mesh.view, outcome.leases),
            ),
        )
        waits = {str(slot): why for slot, why in outcome.waits.items()}
        return FailoverDecision(
            ownership=settled,
            waits=self._pinned.waits | self.revisions.waits | waits,
            leased=frozenset(outcome.leases),
            lapsed=outcome.lapsed | replaced | self._unsaved_losses(settled),
            standby={str(slot): ownership.current_term(slot) + 1 for slot in standby},
            permits=self.agent.site_decision.permits,
            ended={str(slot): each for slot, each in outcome.ended.items()},
            other_runs=self._other_runs(),
            notes={str(slot): each for slot, each in outcome.notes.items()},
            stopping=self.downtime.stopping(outcome.owned) if self.downtime else frozenset(),
            data=data,
            readiness=self._exchange_readiness(data),
        )

    def _unsaved_losses(self, ownership: ReplicaOwnership) -> frozenset[Slot]:
        """Return the replicas that have moved away, although the agent cannot save that."""
        if self._unsaved is None:
            return frozenset()
        return frozenset(map(Slot, ownership.others.intersection(self.agent.assigned)))

    def _other_runs(self) -> dict[str, OtherRuns]:
        assignment = self.agent.ledger.assignment
        names = assignment.former_deployments if assignment else ()
        runs = {}
        for slot in self.outcome.owned:
            history = self._power_cuts.history.known.get(slot, NO_HISTORY)
            counts = attempts.decode_names(slot, names)
            if counts or history != NO_HISTORY:
                runs[str(slot)] = OtherRuns(
                    failed=history.failed, unsaved_until=history.unsaved_until, attempts=counts
                )
        return runs

    def _apply_site_decision(self) -> None:
        old = self.agent.site_decision
        new = self._site_decision()
        if new == old:
            return
        self._apply_to_agent(new)
        # Every device records each update at its site, which is not worth a report from each.
        known = old.ownership
        ownership = replace(new.ownership, recorded=known.recorded, admitted=known.admitted)
        if replace(new, ownership=ownership) != old:
            self.request_report()

    def _apply_to_agent(self, decision: FailoverDecision) -> None:
        """Pass the failover result to the device's agent, and trigger reconciliation."""
        self.agent.site_decision = decision
        self.agent.recompute_desired_state()
        self.on_desired_change()

    @property
    def failure_timeout(self) -> float:
        """Return the operator's seconds of silence before a device counts as dead, or 0."""
        return self._roster.failure_timeout

    @property
    def has_handed_over_all_replicas(self) -> bool:
        """Return whether this device runs no replica that should fail over in its absence."""
        if not self.is_leaving:
            return False
        slots = self.failover.ownership.owners.keys() - self.load_downtime().inputs.held
        can_stop = self.agent.sickness.verdict.can_stop_containers
        running = {each for each in slots if can_stop and self._local_replica(each).is_running}
        return not running and slots.isdisjoint(self.outcome.owned)

    def _notify_of_owner_change(self) -> None:
        """Keep the status file current. `edge-node leave` polls it until no container is busy."""
        owners = self.failover.ownership.owners
        busy = frozenset(self.agent.observed.busy if self.is_leaving else ())
        if owners != self._owners or busy != self._busy_while_leaving:
            self._owners = dict(owners)
            self._busy_while_leaving = busy
            self.on_owner_change()

    def _build_input(self, view: MeshView) -> FailoverInput:
        agent = self.agent
        config = self.site_config
        offered = self._successors.kept_offline() | agent.hub_assigned_replica_ids()
        status = agent.device_status()
        owned = config.non_autoscaled_replicas(self.failover.ownership.owners)
        movable = config.filter_movable_replicas({*config.planned, *offered, *owned})
        removed = self.failover.leasing.holders.keys() - movable.keys()  # leased until they stop
        # A member that has left its group must not keep the others from failing over.
        unpinned = [slot for slot, each in movable.items() if not each.is_pinned]
        ungrouped = {slot for slot, each in movable.items() if not each.co_located}
        refused = agent.refused_takeovers(unpinned, ungrouped)
        is_active = status.scheduling == "active"
        verdict = agent.sickness.verdict
        verdicts = self._verdicts.verdicts
        return FailoverInput(
            view=view,
            movable=movable,
            nodes=sick_devices.with_troubles(config.nodes, {**verdicts, self.failover.me: verdict}),
            own_verdict=verdict,
            verdicts=verdicts,
            listed=config.listed,
            planned=config.planned_owners(self.failover.ownership.owners),
            versions=config.versions,
            missing_revisions=missing_rollback_targets(
                agent.ledger.deployments.values(), agent.revisions
            ),
            refused=refused | self.revisions.refused_takeovers(movable),
            has_plan=config.has_plan,
            assigned={slot: term for slot, term in offered.items() if slot in movable},
            local={slot: self._local_replica(slot) for slot in (*movable, *removed)},
            is_local_known=agent.observed.is_complete or bool(verdict.trouble),
            voters=agent.ledger.voters.get(status.site),
            can_take_over=status.is_ready and not status.is_revoked and is_active,
            is_leaving=self.is_leaving or status.scheduling == "drained",
        )

    def _announced_revisions(self) -> dict[str, int]:
        return current_announcements(self.agent.ledger, self.failover.ownership.versions)

    def _superseded_announcements(self) -> dict[str, int]:
        return superseded_announcements(self.agent.ledger, self.failover.ownership.versions)

    def _forget_outdated_announcements(self) -> None:
        """Forget superseded revisions that were replaced here, so that no takeover restores one."""
        for slot, version in self._superseded_announcements().items():
            if self.agent.assigned_revision(slot) not in {0, version}:
                del self.failover.ownership.versions[Slot(slot)]

    def _release_replicas(self, view: MeshView) -> None:
        obsolete = self._pinned.obsolete_takeovers(view, self.outcome, self._local_replica)
        takeovers = (*obsolete, *self._unstartable_takeovers(view))
        for slot in (*self.agent.given_up, *takeovers):
            self.failover.release_replica(Slot(slot))

    def _unstartable_takeovers(self, view: MeshView) -> Iterator[str]:
        """Yield the takeovers that cannot start here, once the former owner is back."""
        agent = self.agent
        for slot in sorted(self.outcome.owned):
            device, _ = self.site_config.planned.get(Slot(slot), ("", 0))
            if device not in view.alive_devices or slot in agent.hub_assigned_replica_ids():
                continue
            replica = agent.replica(slot)
            if is_unstartable(slot, replica, agent.replicas(), agent.site_decision, agent.observed):
                yield from self.site_config.filter_movable_replicas([slot])

    def _local_replica(self, slot: Slot) -> LocalReplicaState:
        local = self.agent.observed
        now = self.clock()
        running = [e for e in local.containers if e.slot == slot and e.is_running]
        starts = (self.process_started_at(each.pid) for each in running)
        since = min((each for each in starts if each is not None), default=None)
        # A sick device keeps a job that is in the middle of a run, as it keeps a healthy service.
        # The claim must say so before the mesh thread gossips the verdict.
        monitor = self.agent.sickness
        lacks_podman = monitor.is_podman_failing(now)
        is_working_job = any(e.attempt for e in running) and (lacks_podman or monitor.verdict.cause)
        return LocalReplicaState(
            is_running=bool(running) or slot in local.busy,
            is_starting=not running and slot in local.busy,
            is_healthy=local.healthy_revision(slot) > 0 or bool(is_working_job),
            running_for=max(0.0, now - since) if since is not None else 0.0,
            is_prepared=self.agent.has_image_for_replica(slot),
            version=self.agent.assigned_revision(slot),
            ended=local.last_finished_job_run(slot),
        )

    def _update_roster(self) -> None:
        """Give the mesh the site's device list if it has changed."""
        self.site_config.refresh()
        roster = self.site_config.roster
        if roster is not self._roster and roster != self._roster:
            self.mesh.set_roster(roster)
            self.failover.voter.site_devices = frozenset(roster.members)
        self._roster = roster

    def _emit(self, events: Iterable[FailoverEvent]) -> None:
        for event in events:
            self.agent.emit_event(event.kind, event.subject, event.text, **event.parts)

    def _process_inbox(self, now: float) -> list[OutgoingLeaseMessage]:
        replies: list[OutgoingLeaseMessage] = []
        while self._inbox:
            device, body = self._inbox.popleft()
            if (message := protocol.decode(body)) is not None:
                replies += self.failover.receive(device, message, now)
            elif (permit_message := budget_messages.decode_message(body)) is not None:
                self._permit_inbox.append((device, permit_message))
        return replies

    def _send(self, messages: Iterable[OutgoingLeaseMessage]) -> None:
        for device, message in messages:
            self.mesh.send_message(device, protocol.encode(message))

    def _announce(self, view: MeshView, outcome: FailoverOutcome) -> None:
        """Gossip which replicas this device claims, when that changes or a peer comes back."""
        stopping = self._pinned.stopping_claims(outcome.leases)
        claims = {**stopping, **self._pinned.dormant_claims(), **outcome.claims}
        for slot, body in self._announcer.claims_to_gossip(view, claims).items():
            if body == OWNERSHIP_CLAIM_TOMBSTONE:
                self.mesh.withdraw(slot)
            else:
                self.mesh.announce(slot, body)

    def _step_permits(self, view: MeshView) -> float | None:
        """Ask neighbours for permission to stop replicas for updates; return when to retry."""
        messages = [*self._permit_inbox]
        self._permit_inbox.clear()
        owners = self.failover.ownership.owner_device_ids()
        inputs = PermitExchangeInput(view=view, site_config=self.site_config, owners=owners)
        result = self.permits.step(inputs, messages, self.clock())
        decision = replace(self.agent.site_decision, permits=result.permits)
        if result.permits - self.agent.site_decision.permits:
            self._apply_to_agent(decision)
        else:
            self.agent.site_decision = decision
        if result.waits_changed:
            self.request_report()
        return result.wake_at

    def _load_state(self) -> SavedFailoverState | None:
        """Return the saved failover state, or None if its file is damaged."""
        try:
            return self.store.read()
        except StoreError as error:
            # The site plan and the neighbours' claims will restore the terms.
            self.agent.emit_event("damaged", STATE_FILE.name, str(error))
            return None

    def _save_state(self) -> bool:
        """Save the replica owners and this device's lease votes; return whether that worked.

        If it failed, nothing that depends on them may be done or sent (`node.failover.unsaved`).
        """
        voter = self.failover.voter
        state = self.failover.persistent_state
        self.store.write_copy_notes(voter.copy_notes)
        try:
            self.store.write_survey_end(voter)
            self.store.write_lease_votes(dict(voter.promises))
            self.store.write_uninformed(is_uninformed=voter.is_uninformed(self.clock()))
            self.store.write(state)
        except StoreError as error:
            self.agent.emit_event("failed", "store", str(error))
            saved = self._saved if self.store.has_lease_votes(voter.promises) else None
            self._unsaved = unsaved.unsaved_votes(saved or SavedFailoverState(), state)
            if voter.revert_lease_length(self._saved.longest, self.clock()):
                self._unsent.clear()
            return False
        self._saved = state
        self._unsaved = None
        return True
