"""The bodies of the remote calls ``unlock-request`` and ``unlock``.

They are two calls, so that no connection stays open while the operator decides.
"""

from typing import Annotated

from msgspec import Meta

from edge.encryption.protocol import UnlockReply, UnlockRequest
from edge.model import Value

SLOTS_MAX = 256


class LockQuery(Value, frozen=True):
    """The body of ``unlock-request``."""


class UnlockOrder(Value, frozen=True):
    """The body of ``unlock``."""

    reply: UnlockReply


class LockState(Value, frozen=True):
    """The response to both calls."""

    is_locked: bool
    requests: Annotated[tuple[UnlockRequest, ...], Meta(max_length=SLOTS_MAX)] = ()
    """For ``unlock-request``: one request for each operator's slot."""
