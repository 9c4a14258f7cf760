"""Tracks whether another device has newer data, in which case replicas must not start here.

A neighbour's gossip can prove that newer data exists. If a device has merely owned the replicas
after this one, newer data is only suspected, because that device may not have written anything. Its
own gossip settles this once it is reachable. Both proof and suspicion are stored, because all
neighbours may be off after the next boot.
"""

from msgspec.structs import replace

from node.replication.model.inputs import PeerData, UnitInput
from node.replication.model.lineage import Lineage
from node.replication.model.models import Snapshot
from node.replication.model.records import History, UnitRecord


def learn_as_primary(inputs: UnitInput, record: UnitRecord) -> History:
    """Return the primary's `History`, updated with which devices have or may have newer data.

    While the replicas are stopped, such evidence is collected, and keeps them from starting. While
    they run here, old evidence is cleared, because the failover rules then decide any conflict.
    """
    history = record.history
    newer = newer_peers(inputs, record)
    generation = record.lineage.generation
    if not inputs.local.is_running:
        for peer in newer:
            if peer.notice.generation > generation or peer.device not in history.unheard:
                history = _note_newer(history, peer)
    elif inputs.local.is_assigned:
        # The failover rules decide between replicas that both run, so only present owners count.
        history = replace(
            history,
            newer_on="",
            newer_generation=0,
            later_owners=(),
            is_chosen=history.is_chosen and inputs.leader is not None,  # until it is listed
            unheard=_unheard(inputs, history, {each.device for each in newer}),
        )
    return _note_owners(inputs, history, generation)


def learn_as_copy(inputs: UnitInput, record: UnitRecord, copy: Snapshot) -> History:
    """Return a standby's `History`, updated with which devices have or may have newer data.

    Such evidence keeps ``copy`` from being promoted automatically. It is cleared once the copy is
    of the same generation and epoch as the primary's data.
    """
    history = record.history
    primary = inputs.primary
    lineage = copy.lineage
    is_in_sync = primary and primary.notice.rank[:2] == (lineage.generation, lineage.epoch)
    if primary and is_in_sync and not primary.notice.is_checking:
        return as_current(inputs, history)
    if history.newer_generation <= lineage.generation:
        history = replace(history, newer_on="", newer_generation=0)
    for peer in inputs.peers:
        if peer.notice.generation > lineage.generation:
            history = _note_newer(history, peer)
    return _note_owners(inputs, history, lineage.generation, record.peer)


def as_current(inputs: UnitInput, history: History) -> History:
    """Return the history of data that is the newest, whichever owners are on record now."""
    former = tuple(sorted(inputs.other_owners))
    return replace(history, newer_on="", newer_generation=0, later_owners=(), former_owners=former)


def newer_peers(inputs: UnitInput, record: UnitRecord) -> list[PeerData]:
    """Return the neighbours whose data is newer than this primary's."""
    return [each for each in inputs.peers if _is_newer(each, record.lineage, record.sync)]


def newer_device(inputs: UnitInput, history: History) -> str:
    """Return the device that has newer data, or may have it and cannot be asked; or ""."""
    absent = (each for each in history.later_owners if each not in inputs.reachable)
    return history.newer_on or next(absent, "")


def awaits_owner(inputs: UnitInput, history: History) -> bool:
    """Return whether to wait for a device that has owned the replicas since this data was current.

    That device may have newer data. The wait ends when its gossip has shown which data it has.
    """
    return not all(_has_answered(inputs, each) for each in history.later_owners)


def next_generation(inputs: UnitInput, own: int) -> int:
    """Return the generation to give this device's data, so that it supersedes all other copies.

    The result is above ``own``, the data's present generation, and above every known one. It is one
    higher still for each offline device that has owned the replicas since. Such a device may have
    promoted its copy unseen, and its data could otherwise win when it returns.
    """
    history = inputs.record.history if inputs.record else History()
    unknown = sum(each not in inputs.reachable for each in history.later_owners)
    return max(inputs.highest_generation, history.newer_generation, own) + unknown + 1


def _unheard(inputs: UnitInput, history: History, newer: set[str]) -> tuple[str, ...]:
    """Return the devices whose newer copies must not make this primary's data count as outdated.

    The replicas have started here without those copies. Switching to one now would lose what
    clients have written since. The result has:

    * The devices that were offline when the replicas started after a boot, until they answer.
    * The ``newer`` devices, which announced newer data while the replicas were running.
    """
    devices = set(history.unheard)
    if history.marks.is_unverified:
        devices |= inputs.names.keys() - inputs.reachable - {inputs.me}
    silent = (e for e in devices if e in inputs.names and not _has_answered(inputs, e))
    return tuple(sorted({*silent, *newer}))


def _is_newer(peer: PeerData, lineage: Lineage, sync: int) -> bool:
    notice = peer.notice
    if notice.role != "copy":
        return notice.generation > lineage.generation
    is_ancestor = lineage.descends_from(notice.position, sync)
    return notice.generation >= lineage.generation and not is_ancestor


def _note_newer(history: History, peer: PeerData) -> History:
    if peer.notice.generation <= history.newer_generation:
        return history
    return replace(history, newer_on=peer.device, newer_generation=peer.notice.generation)


def _note_owners(inputs: UnitInput, history: History, generation: int, sender: str = "") -> History:
    former = inputs.other_owners.intersection(history.former_owners)
    later = set(inputs.other_owners - former - {sender})
    for device in history.later_owners:
        notice = inputs.notice_of(device)
        if not _has_answered(inputs, device) or (notice and notice.generation > generation):
            later.add(device)
    return replace(history, later_owners=tuple(sorted(later)), former_owners=tuple(sorted(former)))


def _has_answered(inputs: UnitInput, device: str) -> bool:
    notice = inputs.notice_of(device)
    if notice is None:
        return device in inputs.heard
    return device in inputs.in_contact and (notice.role == "primary" or not notice.is_checking)
