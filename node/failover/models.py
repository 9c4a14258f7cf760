"""Plain data types for the input and outcome of a failover step."""

from collections.abc import Mapping

from msgspec import Struct, field

from edge.documents import Voters
from edge.events.details import DeviceEventFields
from edge.names import Slot
from edge.placement import NodeView
from netmesh.view import MeshView
from node.desired.site_config import MovableSlot
from node.failover.claims import Claim
from node.lease.protocol import Lease, LeaseMessage


class LocalReplicaState(Struct, frozen=True, kw_only=True):
    """The state of one slot's container on this device."""

    is_running: bool = False
    """Whether a process is running, or actions that may start one are in progress."""
    is_healthy: bool = False
    running_for: float = 0.0
    """Seconds of uninterrupted running."""
    is_prepared: bool = False
    """Whether it could start at once, because its image and secrets are here."""
    version: int = 0
    """The revision that runs, or would run, here."""
    ended: int = 0
    """For a job, its finished runs here, as in `edge.model.ReplicaStatus`."""


class FailoverInput(Struct, frozen=True, kw_only=True):
    """The input to one failover step."""

    view: MeshView
    movable: Mapping[Slot, MovableSlot]
    """Every movable slot of this site or assigned to this device."""
    nodes: Mapping[str, NodeView]
    """The site's devices, including this one, as placement sees them, by device id."""
    listed: frozenset[str] = frozenset()
    """The unrevoked devices in the site plan; some may still be unknown here."""
    planned: Mapping[Slot, tuple[str, int]] = field(default_factory=dict)
    """Each slot's owner and term, according to the site plan."""
    versions: Mapping[Slot, int] = field(default_factory=dict)
    """Each slot's revision, according to the site plan."""
    has_plan: bool = False
    """Whether there is a site plan; if so, unlisted slots are not of this site."""
    assigned: Mapping[Slot, int] = field(default_factory=dict)
    """The slots that the hub assigned to this device, with their terms."""
    local: Mapping[Slot, LocalReplicaState] = field(default_factory=dict)
    voters: Voters | None = None
    can_take_over: bool = True
    """Whether this device may take over slots: it is active and approved."""
    is_leaving: bool = False
    """Whether this device is handing over its slots before it stops."""

    def name_of(self, device: str) -> str:
        """Return a peer's name, or its device id if the peer is unknown."""
        peer = self.view.peers.get(device)
        return peer.name if peer else device

    def is_stuck(self, me: str, slot: Slot) -> bool:
        """Return whether a local slot is unhealthy while Podman is not working.

        A ``strict`` replica never counts as stuck: an interrupted start may have
        launched its container.
        """
        node, movable = self.nodes.get(me), self.movable.get(slot)
        if node is None or movable is None or movable.workload.failover == "strict":
            return False
        return bool(node.trouble) and not self.local.get(slot, LocalReplicaState()).is_healthy


class FailoverEvent(Struct, frozen=True, kw_only=True):
    """An entry for the device's event log."""

    kind: str
    subject: str
    text: str
    parts: DeviceEventFields = field(default_factory=DeviceEventFields)


class FailoverOutcome(Struct, frozen=True, kw_only=True):
    """The result of a failover step, not yet acted on: slots, waits and messages."""

    owned: Mapping[Slot, int] = field(default_factory=dict)
    """The slots that this device owns, with their terms."""
    versions: Mapping[Slot, int] = field(default_factory=dict)
    """The revision that each owned or standby slot had on its previous owner."""
    ended: Mapping[Slot, int] = field(default_factory=dict)
    """For owned jobs, the runs that finished on their previous owner."""
    waits: Mapping[Slot, str] = field(default_factory=dict)
    """Owned slots that may not start yet, with the reason."""
    lapsed: frozenset[Slot] = frozenset()
    """Owned slots that must stop at once, because their lease has expired."""
    standby: tuple[Slot, ...] = ()
    """Other devices' slots whose images should be pulled in advance."""
    unschedulable: Mapping[Slot, str] = field(default_factory=dict)
    """Slots with no owner that no device can take, with the reason."""
    claims: Mapping[Slot, Claim] = field(default_factory=dict)
    """The claims to gossip, by slot."""
    messages: tuple[tuple[str, LeaseMessage], ...] = ()
    leases: Mapping[Slot, Lease] = field(default_factory=dict)
    notes: Mapping[Slot, str] = field(default_factory=dict)
    """The latest note that the voters recorded under each of these leases."""
    events: tuple[FailoverEvent, ...] = ()
    wake_at: float | None = None
    """When to step again even if nothing happens; leases have their own deadlines."""
