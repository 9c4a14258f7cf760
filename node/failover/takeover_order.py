"""Who takes over a slot whose holder is gone: the same answer on every survivor.

No election: candidates are ordered by rendezvous hashing of (slot, device), those with
fewer replicas of the same workload first. Rank 0 acts at once, rank r after r steps,
and only if nobody of a lower rank has claimed the slot by then. (Thaler, Ravishankar:
"Using name-based mappings to increase hit rates", 1998.)

The brake: a device that reaches less than half of its site, itself included, is more
likely alone than the others are dead: it takes nothing. With exactly half it waits one
extra hold, and lets the other half be first if that one is better off.
"""

from collections.abc import Iterable, Mapping
from typing import Literal

from msgspec import Struct

from edge import placement
from edge.names import NodeName, Slot, deployment_of, workload_of
from edge.placement import Load, NodeView, together
from edge.placement.takeover_order import sort_candidates
from netmesh.view import View
from node.desired.site import Movable

STEP = 0.6
"""Seconds a rank waits for the one before it: a claim crosses a LAN in milliseconds,
and arrives at the second try under loss."""
HALF_HOLD = 2.0
"""Seconds more before exactly half of a site takes over from the other half."""
STANDBYS = 2
"""Devices that fetch the images of a slot ahead of time."""
Brake = Literal["free", "half", "held"]


class Ranking(Struct, frozen=True, kw_only=True):
    """Candidates in order, and why the others are none."""

    order: tuple[str, ...]
    reasons: Mapping[NodeName, str]


def brake(view: View) -> Brake:
    """Return whether this device may take over at all, by how many it reaches."""
    staying = [each for each in view.peers.values() if each.state != "leaving"]
    site = len(staying) + 1
    reached = sum(each.state in {"alive", "suspect"} for each in staying) + 1
    if 2 * reached == site:
        return "half"
    return "free" if 2 * reached > site else "held"


def is_near(holders: Iterable[str], view: View) -> bool:
    """Return whether one of these devices is suspected: its work may come to us."""
    peers = (view.peers.get(each) for each in holders)
    return any(peer is not None and peer.state == "suspect" for peer in peers)


def loads(owners: Mapping[Slot, str], slots: Mapping[Slot, Movable]) -> dict[str, Load]:
    """Return what each device carries of the slots that move, by device id."""
    found: dict[str, Load] = {}
    for slot, device in sorted(owners.items()):
        if slot in slots:
            carry(found.setdefault(device, Load()), slots[slot])
    return found


def carry(load: Load, movable: Movable) -> None:
    """Add a slot to what a device carries, with those that share a device with it."""
    for slot, ask in together.slots(movable.ask, movable.slot):
        load.add(slot, ask.workload)


def rank(
    movable: Movable,
    candidates: Iterable[str],
    nodes: Mapping[str, NodeView],
    carried: Mapping[str, Load],
    owners: Mapping[Slot, str],
) -> Ranking:
    """Return who may take a slot, the first first.

    ``candidates`` are device ids that are alive; ``carried`` is what each runs already.
    """
    ask = movable.ask
    able: list[str] = []
    reasons: dict[NodeName, str] = {}
    hosts = {
        device
        for slot, device in (owners.items() if movable.follows else ())
        if deployment_of(slot) == movable.deployment
        and workload_of(slot) in movable.follows
    }
    for device in sorted(candidates):
        node = nodes.get(device)
        if node is None:
            continue
        problem = placement.reason(ask, node, carried.get(device, Load()))
        if movable.follows and device not in hosts:
            problem = f"does not run {movable.follows[0]}, whose volume it shares"
        if problem:
            reasons[node.name] = problem
        else:
            able.append(device)
    return Ranking(order=sort_candidates(movable.slot, able, owners), reasons=reasons)
