"""Connects `node.failover.boot_wait` and `node.failover.history` to the disk and the mesh."""

from contextlib import suppress

from msgspec.structs import replace

from edge.errors import StoreError
from edge.model.sickness import Cause
from edge.names import Slot
from edge.util.rate_limit import RateLimit, TokenBucket
from node.desired.agent import Agent
from node.device.state_files import StateFile
from node.failover import boot_wait
from node.failover.boot_wait import BootRecord
from node.failover.history import HistoryTracker, ReplicaHistory
from node.failover.models import FailoverInput, FailoverOutcome
from node.failover.state_machine import STARTUP_WAIT, FailoverStateMachine
from node.failover.state_store import FailoverStore
from node.failover.update_permits import GossipPublisher, GossipSender

HISTORY_FILE = StateFile(
    "replica-history.json", dict[Slot, ReplicaHistory], on_damage="raise", order="deterministic"
)
BOOT_RECORD_FILE = StateFile(
    "boot-wait.json", BootRecord, on_damage="ignore", order="deterministic"
)
WRITE_RATE_LIMIT = RateLimit(burst=60.0, per_second=0.05)
"""Keeps a neighbour that changes its gossip all the time from wearing out the disk."""


class PowerCutGuard:
    """Keeps a site-wide power cut from restarting replicas on empty volumes or repeating jobs."""

    def __init__(
        self, agent: Agent, mesh: GossipSender, store: FailoverStore, failover: FailoverStateMachine
    ) -> None:
        """Restore the history, and the record of this boot if only the daemon has restarted."""
        self._agent = agent
        self._gossip = GossipPublisher(mesh)
        self._store = store
        self._failover = failover
        self._written = self._read_history()
        self._writes = TokenBucket(WRITE_RATE_LIMIT)
        self.history = HistoryTracker(known=self._written, durable=self._written)
        failover.ownership.ended |= {s: e.ended for s, e in self._written.items() if e.ended}
        self.waiting: dict[Slot, str] = {}
        """Replica ID → the owner whose boot it waits for."""
        self.awaiting_data: dict[Slot, str] = {}
        """Replica ID → why it is not taken over, while the device with its data is unreachable."""
        self._locked: frozenset[str] = frozenset()
        """The neighbours that have been locked ever since this boot."""
        if boot := store.run.load(BOOT_RECORD_FILE):
            self._boot = boot
        else:
            self._set_boot_record(BootRecord(failover.started_at))

    @property
    def booted_at(self) -> float:
        return self._boot.started_at

    @property
    def wake_at(self) -> float | None:
        return self._boot.wait_ends_at if self.waiting else None

    @property
    def with_image_volumes(self) -> set[Slot]:
        """Return the site's replicas that keep data at their image's `VOLUME` paths."""
        return {slot for slot, each in self.history.known.items() if each.has_image_volumes}

    def await_neighbours(self, inputs: FailoverInput, now: float) -> FailoverInput:
        """Return the failover input with the neighbours that may still be booting.

        Those include the ones that this device found locked. When the first device of a site is
        unlocked, the others follow within seconds, and have the newest data of their replicas.
        """
        if now >= self._boot.wait_ends_at:
            return inputs
        if (boot := self._boot.with_seen_peers(inputs.view)) != self._boot:
            self._set_boot_record(boot)
        locked = frozenset(e for e, each in inputs.verdicts.items() if each.cause == Cause.LOCKED)
        self._locked = locked if now <= boot.started_at + STARTUP_WAIT else locked & self._locked
        return replace(inputs, awaited=self._locked.union(inputs.view.peers.keys() - boot.seen))

    def hold_replicas(self, inputs: FailoverInput) -> FailoverInput:
        """Return the failover input with the replicas that wait for their owner to boot."""
        self.awaiting_data = {
            slot: f"waits for {peer.name}, which has its data"
            for slot in inputs.with_local_data
            if (peer := inputs.view.peers.get(self._failover.ownership.owner_device_id(slot)))
            if peer.state != "alive" and inputs.waits_for_data(slot, peer.device)
        }
        if not inputs.awaited:
            self.waiting = {}
            return inputs
        self.waiting = boot_wait.waiting_replicas(
            inputs,
            self._failover.ownership,
            self.with_image_volumes,
            has_opening_hours=self._agent.has_opening_hours,
        )
        return replace(inputs, held=inputs.held | boot_wait.held_replicas(inputs, self.waiting))

    def record_history(self, inputs: FailoverInput, outcome: FailoverOutcome, now: float) -> None:
        """Update, save and gossip the history after a failover step."""
        ownership = self._failover.ownership
        self.history.update(inputs, ownership)
        self._save_history(now)
        entries = self.history.own_gossip(outcome.owned, self._agent.observed)
        if now >= self._failover.started_at + STARTUP_WAIT:  # at first, all neighbours are missing
            entries |= self.history.shared_gossip(inputs, ownership)
        self._gossip.publish(entries)

    def _set_boot_record(self, boot: BootRecord) -> None:
        self._boot = boot
        if self._agent.device.is_locked:  # the wait begins when the device can run replicas
            return
        with suppress(StoreError):  # a daemon restart then counts as a boot, and waits again
            self._store.run.save(BOOT_RECORD_FILE, boot)

    def _read_history(self) -> dict[Slot, ReplicaHistory]:
        try:
            return self._store.disk.load(HISTORY_FILE) or {}
        except StoreError as error:
            self._agent.emit_event("damaged", HISTORY_FILE.name, str(error))
            with suppress(StoreError):
                self._store.disk.save(HISTORY_FILE, None)
            return {}

    def _save_history(self, now: float) -> None:
        """Save the history. A failure does not stop failover, and a later step tries again."""
        durable = self.history.durable
        if durable == self._written or not self._writes.take(now):
            return
        try:
            self._store.disk.save(HISTORY_FILE, durable)
        except StoreError as error:
            self._agent.emit_event("failed", "store", str(error))
        else:
            self._written = durable
