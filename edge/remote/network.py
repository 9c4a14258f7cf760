"""The bodies of the remote calls ``network-trial`` and ``network-check``.

The requests may hold passwords. Like every call, they are encrypted for the device.
"""

from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from edge.model import Value
from edge.names import Short, Text
from edge.util.units import HOUR

TIMEOUT_MIN = 30.0
"""Seconds. A device cannot apply new settings and reconnect much faster."""
TIMEOUT_MAX = HOUR
"""Seconds. Wrong settings keep the device offline for that long."""


class NetworkRequest(Value, frozen=True, kw_only=True):
    """Try new network settings, or confirm them; the response is one `NetworkProgress` per line."""

    id: Annotated[str, Meta(pattern=r"\A[0-9a-f]{16}\Z")]
    timeout: Annotated[float, Meta(ge=TIMEOUT_MIN, le=TIMEOUT_MAX)]
    file: str | None = None
    """The text of ``network.toml``; None to change the proxy instead."""
    proxy: Text = ""
    """The proxy's URL with its login, or "" for direct connections."""
    no_proxy: tuple[Short, ...] | None = None
    """The proxy's exceptions; None to keep the device's."""

    def __repr__(self) -> str:
        return f"NetworkRequest({self.id})"


class NetworkProgress(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a trial of new network settings."""

    state: Literal["waiting", "trying", "connected", "kept", "reverted"]
    """After ``connected``, the device expects another ``network-check``."""
    reason: str = ""
    """What the trial waits for, why it failed, or a warning about the settings that were kept."""
