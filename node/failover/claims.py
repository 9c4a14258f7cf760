"""A claim: what a device says of one movable slot it holds, or is about to hold.

It travels as the body of a rumour whose key is the slot; the mesh signs it for its
device, so whoever reads one knows who said it. MessagePack, because claims share
datagrams of 1,200 bytes. A rumour stays with those who heard it, so a claim is said
again only when it changed, or when somebody came who may have missed it.
"""

from collections.abc import Mapping
from typing import Annotated, Literal

import msgspec
from msgspec import Meta, Struct, field
from msgspec.structs import replace

from edge.names import SLOT, Counter, Slot
from netmesh.view import View

ClaimState = Literal["prepared", "starting", "running"]
"""``prepared``: could start at once, and waits for the lease of a ``strict`` slot."""
CLAIM_MAX = 64  # bytes of a body; a real one has about 30
RANK = {"prepared": 0, "starting": 1, "running": 2}


class _Body(msgspec.Struct, frozen=True, array_like=True):
    term: Counter
    version: Counter
    state: Annotated[int, Meta(ge=0, le=2)]
    is_healthy: bool
    running_for: Annotated[float, Meta(ge=0, le=1e10)]
    ended: Counter = 0


class Claim(Struct, frozen=True, kw_only=True):
    """One device's word on one slot."""

    slot: Slot
    device: str
    term: int
    version: int
    state: ClaimState = "starting"
    is_healthy: bool = False
    running_for: float = 0.0
    """Seconds its copy had run without a break when the claim was made."""
    ended: int = 0
    """Of a job: what is over, as in `edge.model.ReplicaStatus`."""

    @property
    def is_holding(self) -> bool:
        """Return whether it says that it runs the slot, or is starting it."""
        return self.state != "prepared"


def encode(claim: Claim) -> bytes:
    """Return the body of the rumour.

    The first release reads no claim with ``ended``, and would take the slot for free.
    Only jobs have it, which that release does not run.
    """
    body = (
        claim.term,
        claim.version,
        RANK[claim.state],
        claim.is_healthy,
        float(round(claim.running_for, 1)),
    )
    return msgspec.msgpack.encode((*body, claim.ended) if claim.ended else body)


def decode(device: str, slot: str, body: bytes) -> Claim | None:
    """Return a peer's claim; None for a withdrawn one and for what is none."""
    if not body or len(body) > CLAIM_MAX or SLOT.fullmatch(slot) is None:
        return None
    try:
        said = msgspec.msgpack.decode(body, type=_Body)
    except (msgspec.MsgspecError, UnicodeError, RecursionError):
        return None
    words: tuple[ClaimState, ...] = ("prepared", "starting", "running")
    return Claim(
        slot=Slot(slot),
        device=device,
        term=said.term,
        version=said.version,
        state=words[said.state],
        is_healthy=said.is_healthy,
        running_for=said.running_for,
        ended=said.ended,
    )


WITHDRAWN = b""


class Announced(Struct):
    """What was announced last, by slot, and who was there to hear it."""

    _said: dict[Slot, bytes] = field(default_factory=dict)
    _heard_by: frozenset[str] = frozenset()

    def news(self, view: View, held: Mapping[Slot, Claim]) -> dict[Slot, bytes]:
        """Return the rumours to spread now, by slot; `WITHDRAWN` ends one."""
        alive = frozenset(
            each.device for each in view.peers.values() if each.state == "alive"
        )
        is_new = bool(alive - self._heard_by)
        gone = sorted(self._said.keys() - held.keys())
        # How long a copy runs changes all the time, and nothing else does.
        shapes = {
            slot: encode(replace(each, running_for=0.0))
            for slot, each in sorted(held.items())
        }
        changed = [
            slot for slot, shape in shapes.items() if self._said.get(slot) != shape
        ]
        self._said, self._heard_by = shapes, alive
        told = [*shapes] if is_new else changed
        return dict.fromkeys(gone, WITHDRAWN) | {
            slot: encode(held[slot]) for slot in told
        }
