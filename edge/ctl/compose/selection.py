"""Command-line options that select Compose services and their target device."""

import msgspec


class ComposeOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The ``--profile``, ``--without`` and ``--node`` options for a Compose file."""

    profiles: frozenset[str] = frozenset()
    without: frozenset[str] = frozenset()
    node: str = ""
    """The device to run all services on, "" for any."""


DEFAULT_COMPOSE_OPTIONS = ComposeOptions()
NODE_LABEL = "node"
"""The label that pins workloads to a device; its value is the device's name."""
