"""Plain data types for the input and output of the failover state machine."""

from binascii import crc32
from collections.abc import Mapping

from msgspec import Struct, field

from edge.documents import Voters
from edge.events.details import DeviceEventFields
from edge.names import Slot
from edge.placement import NodeView, volumes
from netmesh.view import MeshView
from node.desired.site_config import MovableReplica
from node.device.sickness import HEALTHY, Verdict
from node.failover.claims import OwnershipClaim, Side, read_claim
from node.lease.groups import LeaseGroup
from node.lease.protocol import Lease, LeaseMessage

DOWNTIME_GOSSIP_KEY = "downtime"
"""The gossip key of `node.failover.downtime`; unlike a replica ID, it contains no slash."""
LEADER_GOSSIP_PREFIX = "leader:"
"""Precedes ``deployment/workload`` in the gossip keys of `node.leader`."""


def replica_hash(slot: str) -> int:
    """Return a short form of a replica ID, for gossip."""
    return crc32(slot.encode())


class LocalReplicaState(Struct, frozen=True, kw_only=True):
    """The state of one replica's container on this device."""

    is_running: bool = False
    """Whether a process is running, or actions that may start one are in progress."""
    is_starting: bool = False
    """Whether `is_running` is true only because of actions in progress."""
    is_healthy: bool = False
    running_for: float = 0.0
    """The container's uninterrupted uptime, in seconds."""
    is_prepared: bool = False
    """Whether the replica could start at once, because its image and secrets are here."""
    version: int = 0
    """The revision that runs, or would run, here."""
    ended: int = 0
    """For a job: its last finished run on this device (see `edge.model.ReplicaStatus.ended`)."""


class FailoverInput(Struct, frozen=True, kw_only=True):
    """The input to one run of the failover state machine."""

    view: MeshView
    movable: Mapping[Slot, MovableReplica]
    """Every failover-enabled replica of this site or assigned to this device."""
    nodes: Mapping[str, NodeView]
    """The scheduler's view of the site's devices, including this one, by device ID."""
    awaiting_dependants: frozenset[str] = frozenset()
    """See `ObservedState.awaiting_dependants`. Their leases are renewed until they stop."""
    switching: frozenset[Slot] = frozenset()
    """The replicas whose containers, if any, are from before a layout switch and must stop."""
    own_verdict: Verdict = HEALTHY
    verdicts: Mapping[str, Verdict] = field(default_factory=dict)
    """The verdicts of the neighbours that are not healthy, by device ID."""
    with_only_copy: frozenset[Slot] = frozenset()
    """While a device is sick: the replicas that have data, and no standby for it."""
    with_local_data: frozenset[Slot] = frozenset()
    """The replicas with unreplicated volumes, which must not start on another device."""
    declaring_volumes: frozenset[Slot] = frozenset()
    """The neighbours' services whose image, as pulled here, has unmounted ``VOLUME`` paths."""
    listed: frozenset[str] = frozenset()
    """The unrevoked devices in the site's failover plan, even if their documents are missing."""
    planned: Mapping[Slot, tuple[str, int]] = field(default_factory=dict)
    """Each replica's owner and takeover counter, according to the site's failover plan."""
    versions: Mapping[Slot, int] = field(default_factory=dict)
    """Each replica's revision, according to the site failover plan."""
    missing_revisions: frozenset[tuple[str, int]] = frozenset()
    """(Deployment, revision) of each rollback target that this device lacks or cannot verify."""
    refused: Mapping[str, str] = field(default_factory=dict)
    """Replica ID → why this device may run neither its newest revision nor the rollback target."""
    has_plan: bool = False
    """Whether the site has a failover plan; if so, only the replicas in it fail over here."""
    assigned: Mapping[Slot, int] = field(default_factory=dict)
    """The replicas that the hub assigned to this device, with their takeover counters."""
    local: Mapping[Slot, LocalReplicaState] = field(default_factory=dict)
    is_local_known: bool = True
    """False from the daemon's start until it has listed its containers, or Podman has failed."""
    voters: Voters | None = None
    can_take_over: bool = True
    """Whether this device may take over replicas: it is active and approved."""
    awaited: frozenset[str] = frozenset()
    """The neighbours that have not answered since this device's boot, during the boot wait."""
    is_leaving: bool = False
    """Whether this device is handing over its replicas before it stops."""
    in_downtime: frozenset[str] = frozenset()
    """The devices in a planned downtime, which are no candidates for a takeover."""
    is_on_trial: bool = False
    """Whether this device's downtime is an upgrade, and it is not about to reboot for it."""
    held: frozenset[Slot] = frozenset()
    """The replicas with data that wait for their device to return, instead of failing over."""
    offered: frozenset[Slot] = frozenset()
    """The replicas that this device asks its neighbours to take over."""
    released: frozenset[Slot] = frozenset()
    """This device's replicas whose data it has handed to a neighbour."""
    received: frozenset[Slot] = frozenset()
    """The replicas whose data a neighbour has handed to this device."""
    partly_taken: frozenset[Slot] = frozenset()
    """This device's replicas that a neighbour has taken over with only some of their volumes."""
    copy_holders: Mapping[Slot, tuple[str, ...]] = field(default_factory=dict)
    """For replicated or moving data: the only devices that may take over, the best first."""
    sides: Mapping[Slot, Side] = field(default_factory=dict)
    """For this device's replicated data: its side in the current or last network split."""
    lease_groups: Mapping[Slot, LeaseGroup] = field(default_factory=dict)
    """The at-most-once members of each co-located group, by the group's first replica."""
    planned_members: frozenset[Slot] = frozenset()
    """The replicas that `planned` had before its groups were reduced to their first replicas."""

    def lease_group(self, slot: Slot) -> LeaseGroup:
        """Return the leases that a replica depends on, if it is at-most-once."""
        running = frozenset([slot] if self.local_state(slot).is_running else [])
        return self.lease_groups.get(slot) or LeaseGroup(required=(slot,), running=running)

    def hub_term(self, slot: Slot) -> int:
        """Return a replica's highest term (takeover count) in the hub's assignment or plan."""
        return max(self.assigned.get(slot, 0), self.planned.get(slot, ("", 0))[1])

    def waits_for_data(self, slot: Slot, owner: str) -> bool:
        """Return whether a replica stays on its owner in any failure, because its data is there.

        The wait ends if an operator revokes the owner or drains it with ``--leave-data``, or if the
        owner hands the data to this device.
        """
        if slot not in self.with_local_data or slot in self.received:
            return False
        node = self.nodes.get(owner)
        return node is not None and not volumes.may_leave_data_behind(node)

    def is_releasing(self, slot: Slot) -> bool:
        """Return whether this device wants a neighbour to take over one of its replicas."""
        is_given_up = slot in self.offered or slot in self.released or self.has_resigned(slot)
        return is_given_up or (self.is_leaving and slot not in self.held)

    def local_state(self, slot: Slot) -> LocalReplicaState:
        """Return the state of a replica's container on this device; not running if it has none."""
        return self.local.get(slot, LocalReplicaState())

    def peer_name(self, device: str) -> str:
        """Return a peer's name, or its device id if the peer is unknown."""
        peer = self.view.peers.get(device)
        return peer.name if peer else device

    def verdict(self, device: str) -> Verdict:
        """Return a neighbour's own verdict on its health: whether it is sick, and why."""
        return self.verdicts.get(device, HEALTHY)

    def has_resigned(self, slot: Slot) -> bool:
        """Return whether this device gives up a replica because of a local fault.

        Neighbours then take the replica over as if this device were dead. An ``available`` replica
        that does not work is given up as soon as Podman reports a fault. A ``strict`` replica is
        given up only once the device is sick, because its takeover must wait for the lease to end.
        """
        verdict = self.own_verdict
        local = self.local_state(slot)
        if verdict.cause:
            return verdict.gives_up(
                is_working=local.is_running and local.is_healthy,
                has_only_copy=slot in self.with_only_copy,
            )
        movable = self.movable.get(slot)
        is_available = movable is not None and not movable.is_strict
        return is_available and verdict.gives_up(is_working=local.is_healthy)

    def has_peer_resigned(self, device: str, slot: Slot) -> bool:
        """Return whether a sick neighbour has given up a replica, so that others may take it over.

        This device works that out from the neighbour's health verdict and its last claim. It does
        not wait for the claim to be withdrawn, because the neighbour's event loop may be blocked.
        """
        verdict = self.verdict(device)
        return bool(verdict.cause) and verdict.gives_up(
            is_working=self.may_work_on_sick_peer(device, slot),
            has_only_copy=slot in self.with_only_copy,
        )

    def may_work_on_sick_peer(self, device: str, slot: Slot) -> bool:
        """Return whether a sick but reachable neighbour last reported a replica as healthy."""
        if not self.verdict(device).cause or not self.view.peers[device].is_reachable:
            return False
        claim = read_claim(self.view, device, slot)
        return claim is not None and claim.state == "running" and claim.is_healthy


class FailoverEvent(Struct, frozen=True, kw_only=True):
    """An entry for the device's event log."""

    kind: str
    subject: str
    text: str
    parts: DeviceEventFields = field(default_factory=DeviceEventFields)


class FailoverOutcome(Struct, frozen=True, kw_only=True):
    """The failover state machine's result: replicas to run, wait reasons, messages to send."""

    owned: Mapping[Slot, int] = field(default_factory=dict)
    """The replicas that this device owns, with their takeover counters."""
    versions: Mapping[Slot, int] = field(default_factory=dict)
    """The revision that each owned or standby replica had on its previous owner."""
    ended: Mapping[Slot, int] = field(default_factory=dict)
    """For owned jobs, the runs that finished on their previous owner."""
    waits: Mapping[Slot, str] = field(default_factory=dict)
    """Owned replicas that may not start yet, with the reason."""
    lapsed: frozenset[Slot] = frozenset()
    """Owned replicas that must stop at once, because their lease has expired."""
    standby: tuple[Slot, ...] = ()
    """Other devices' replicas whose images should be pulled in advance."""
    unschedulable: Mapping[Slot, str] = field(default_factory=dict)
    """Replica ID → why no device can take it over from its failed device."""
    claims: Mapping[Slot, OwnershipClaim] = field(default_factory=dict)
    """This device's announcements of the replicas that it runs, to gossip, by replica ID."""
    messages: tuple[tuple[str, LeaseMessage], ...] = ()
    leases: Mapping[Slot, Lease] = field(default_factory=dict)
    notes: Mapping[Slot, str] = field(default_factory=dict)
    """Replica ID of a leased job → the last run that its previous lease holder started."""
    events: tuple[FailoverEvent, ...] = ()
    wake_at: float | None = None
    """When to run the state machine again if nothing happens; lease deadlines are separate."""
