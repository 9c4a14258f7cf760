"""Stores facts about the site's replicas that a takeover needs after a site-wide power cut.

This *history* says which runs of a job have finished, and whether a service has data in an image's
``VOLUME``. A replica's owner gossips successful runs in its claim. It gossips the rest in a
separate entry, because release 0.1 rejects a longer claim. If an owner does not return after a
boot, its neighbours gossip the history that they have stored. A standby also reads the ``VOLUME``
paths from the image, because no running device may have seen the replica.
"""

from collections.abc import Mapping

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from edge.names import Counter, Slot
from edge.util import decoding
from node.desired.observed import ObservedState
from node.failover import claims
from node.failover.models import FailoverInput, replica_hash
from node.failover.owners import OwnershipTable

FREQUENT_RUN_INTERVAL = 900
"""Scheduled runs less than this many seconds apart are not each saved, to limit flash wear."""
UNSAVED_RUNS_PERIOD = 3600
"""Seconds of frequent runs that one write covers."""
MAX_SHARED_ENTRIES = 32
"""The most gossip entries about other devices' replicas; the mesh limits a device's entries."""


class ReplicaHistory(Struct, frozen=True, array_like=True):
    """What a replica's next owner must know. Runs are identified as in `ReplicaStatus.ended`."""

    ended: Counter = 0
    failed: Counter = 0
    """The last run, if it failed with no retries left."""
    unsaved_until: Counter = 0
    """Runs that were scheduled up to this time may have finished too."""
    has_image_volumes: bool = False

    @property
    def last_run(self) -> int:
        return max(self.ended, self.failed)


NO_HISTORY = ReplicaHistory()


class HistoryTracker(Struct, kw_only=True):
    """The history of a site's replicas; ``durable`` is the form of ``known`` to keep on disk."""

    known: dict[Slot, ReplicaHistory] = field(default_factory=dict)
    durable: dict[Slot, ReplicaHistory] = field(default_factory=dict)

    def update(self, inputs: FailoverInput, ownership: OwnershipTable) -> None:
        """Record the neighbours' announcements, and forget removed replicas."""
        known = {}
        durable = {}
        for slot, replica in inputs.movable.items():
            old = self.known.get(slot, NO_HISTORY)
            new = _updated_history(old, inputs, ownership, slot)
            if new == NO_HISTORY:
                continue
            if new.ended:
                ownership.ended[slot] = new.ended
            known[slot] = durable[slot] = new
            if replica.workload.run and replica.workload.run.at:
                durable[slot] = _durable_runs(self.durable.get(slot, NO_HISTORY), old, new)
        self.known = known
        self.durable = durable

    def own_gossip(self, owned: Mapping[Slot, int], observed: ObservedState) -> dict[str, bytes]:
        """Return the gossip entries about this device's replicas."""
        histories = {
            slot: ReplicaHistory(
                failed=observed.failed_runs.get(slot, 0),
                has_image_volumes=observed.has_image_volumes(slot),
            )
            for slot in owned
        }
        return _encode_gossip(histories)

    def shared_gossip(self, inputs: FailoverInput, ownership: OwnershipTable) -> dict[str, bytes]:
        """Return the gossip entries about the replicas of neighbours that are still missing."""
        slots = [
            slot
            for slot, history in sorted(self.known.items())
            if _is_missing(inputs, owner := ownership.owner_device_id(slot))
            # A device that boots or joins later cannot ask the owner.
            or (history.has_image_volumes and _is_gone(inputs, owner))
        ]
        return _encode_gossip({slot: self.known[slot] for slot in slots[:MAX_SHARED_ENTRIES]})


def _updated_history(
    old: ReplicaHistory, inputs: FailoverInput, ownership: OwnershipTable, slot: Slot
) -> ReplicaHistory:
    owner = ownership.owner_device_id(slot)
    if slot in inputs.declaring_volumes:
        old = replace(old, has_image_volumes=True)
    new = replace(old, ended=ownership.ended.get(slot, old.ended))
    if claim := claims.read_claim(inputs.view, owner, slot):
        announced = _read_gossip(inputs, owner, slot)
        # An owner that is still starting has not listed its containers and runs yet.
        earlier = NO_HISTORY if claim.is_healthy else old
        return ReplicaHistory(
            ended=new.ended,
            failed=announced.failed or earlier.failed,
            unsaved_until=0 if claim.ended or announced.failed else old.unsaved_until,
            has_image_volumes=announced.has_image_volumes or earlier.has_image_volumes,
        )
    if not _is_missing(inputs, owner):
        return new
    shared = [new, *(_read_gossip(inputs, device, slot) for device in inputs.view.peers)]
    return ReplicaHistory(
        ended=max(each.ended for each in shared),
        failed=max(each.failed for each in shared),
        unsaved_until=max(each.unsaved_until for each in shared),
        has_image_volumes=any(each.has_image_volumes for each in shared),
    )


def _durable_runs(
    saved: ReplicaHistory, old: ReplicaHistory, new: ReplicaHistory
) -> ReplicaHistory:
    """Return what to keep on disk about a scheduled job."""
    if new == old or saved.last_run <= new.last_run <= saved.unsaved_until:
        return saved
    if 0 < new.last_run - old.last_run < FREQUENT_RUN_INTERVAL:
        return replace(new, unsaved_until=new.last_run + UNSAVED_RUNS_PERIOD)
    return new


def _is_missing(inputs: FailoverInput, device: str) -> bool:
    peer = inputs.view.peers.get(device)
    return peer is not None and peer.state == "unknown"


def _is_gone(inputs: FailoverInput, device: str) -> bool:
    peer = inputs.view.peers.get(device)
    return peer is not None and peer.state in {"dead", "leaving"}


def _read_gossip(inputs: FailoverInput, device: str, slot: Slot) -> ReplicaHistory:
    if body := inputs.view.gossip_body(device, _gossip_key(slot)):
        return decoding.try_decode(body, ReplicaHistory, codec=decoding.MSGPACK) or NO_HISTORY
    return NO_HISTORY


def _encode_gossip(histories: Mapping[Slot, ReplicaHistory]) -> dict[str, bytes]:
    return {
        _gossip_key(slot): msgspec.msgpack.encode(each)
        for slot, each in histories.items()
        if each != NO_HISTORY
    }


def _gossip_key(slot: Slot) -> str:
    return f"history:{replica_hash(slot):x}"
