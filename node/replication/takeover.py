"""Decides which devices may take over a replicated unit, and when."""

from node.replication.inputs import UnitInput
from node.replication.notices import Notice, device_hash


def takeover_candidates(
    inputs: UnitInput, own: Notice | None, takeover_at: float
) -> tuple[str, ...] | None:
    """Return the devices that may take a unit from its owner, best first; None for not yet.

    ``own`` is this device's notice, and ``takeover_at`` the time from which a copy may be used.
    """
    notices = {each.device: each.notice for each in inputs.peers}
    if own:
        notices[inputs.me] = own
    present = {each.device for each in inputs.peers if each.is_present} | {inputs.me}
    newest = max((each.generation for each in notices.values()), default=0)
    ranked = sorted(notices, key=lambda device: (notices[device].rank, device), reverse=True)
    usable = [e for e in ranked if e in present and notices[e].generation == newest]
    if originals := [each for each in usable if notices[each].role == "primary"]:
        is_undecided = any(notices[each].is_checking for each in originals)
        return None if inputs.owner in originals or is_undecided else tuple(originals)
    for source in notices.values():
        if source.role == "released" and source.generation == newest:
            for device in usable:
                is_target = (
                    device_hash(device) == source.peer
                    and notices[device].position == source.position
                )
                if is_target and notices[device].declined != source.position.sync:
                    # The hub assigns the replicas of a move, unless their device is going away.
                    is_going = inputs.owner in inputs.shut_down or inputs.owner not in present
                    return (device,) if is_going else None
    if inputs.now < takeover_at:
        return None
    if inputs.is_part and not usable:
        # Each copy announces whether it is outdated despite `node.replication.joining`.
        usable = [each for each in ranked if each in present and notices[each].role == "copy"]
    current = (each for each in usable if not notices[each].hold)
    holders = (each for each in current if notices[each].role in {"copy", "released"})
    return tuple(sorted(holders, key=lambda device: notices[device].is_damaged))
