"""The messages with which the devices of a site enforce a disruption budget.

A `UpdateIntent` is a gossip entry, one per deployment: how many replicas cannot move, how
many are down, and whether the device is waiting to stop another. `BudgetRequest` and
`BudgetReply` are sent directly between two devices (`node.rollout.disruption_budget`).
They use MessagePack, like failover messages, because a datagram has only 1,200 bytes.
"""

from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from edge.names import Counter, Name
from edge.util import decoding

GOSSIP_KEY_PREFIX = "switch:"
"""The prefix of the gossip key for a deployment's update state; its name follows."""
MAX_UPDATE_INTENT_BYTES = 32  # bytes of a body; a real one has about 10
MAX_MESSAGE_BYTES = 128  # bytes; a deployment's name has at most 63
ReplicaCount = Annotated[int, Meta(ge=0, le=1024)]


class _Body(msgspec.Struct, frozen=True, array_like=True):
    fixed: ReplicaCount
    down: ReplicaCount
    ticket: Counter


class UpdateIntent(Struct, frozen=True, kw_only=True):
    """What a device gossips about a deployment: replicas down, and whether it wants to stop one."""

    fixed: int = 0
    """The number of the device's replicas that cannot fail over."""
    down: int = 0
    """The number of the device's replicas that are unhealthy or about to be stopped."""
    ticket: int = 0
    """The ID of the device's pending request to stop a replica; 0 if there is none."""


class BudgetRequest(msgspec.Struct, frozen=True, array_like=True, tag="ask"):
    """Asks a neighbour how many of its replicas are down, and not to stop any more for now."""

    deployment: Name
    ticket: Counter
    round: Counter
    """The request's sequence number, which the reply echoes."""


class BudgetReply(msgspec.Struct, frozen=True, array_like=True, tag="answer"):
    """A neighbour's promise that at most ``taken`` of its replicas will be down."""

    deployment: Name
    ticket: Counter
    round: Counter
    replicas: ReplicaCount
    """How many replicas of the deployment the replying device runs."""
    taken: ReplicaCount


BudgetMessage = BudgetRequest | BudgetReply


def gossip_key(deployment: str) -> str:
    """Return the gossip key under which a device announces its update state for a deployment."""
    return f"{GOSSIP_KEY_PREFIX}{deployment}"


def encode_update_intent(intent: UpdateIntent) -> bytes:
    return msgspec.msgpack.encode(_Body(intent.fixed, intent.down, intent.ticket))


def decode_update_intent(body: bytes) -> UpdateIntent | None:
    """Decode a peer's gossiped update state; return None if it is withdrawn or invalid."""
    if not body or len(body) > MAX_UPDATE_INTENT_BYTES:
        return None
    fields = decoding.try_decode(body, _Body, codec=decoding.MSGPACK)
    if fields is None:
        return None
    return UpdateIntent(fixed=fields.fixed, down=fields.down, ticket=fields.ticket)


def encode_message(message: BudgetMessage) -> bytes:
    return msgspec.msgpack.encode(message)


def decode_message(body: bytes) -> BudgetMessage | None:
    """Decode a peer's message; return None if it is invalid."""
    if len(body) > MAX_MESSAGE_BYTES:
        return None
    message: BudgetMessage | None = decoding.try_decode(body, BudgetMessage, codec=decoding.MSGPACK)
    return message
