"""The record of which placement settings were converted from a Swarm stack file."""

from collections.abc import Mapping

import msgspec


class SwarmPlacement(msgspec.Struct, frozen=True, kw_only=True):
    """A workload's converted settings, which a deploy drops if the fleet cannot meet them."""

    labels: Mapping[str, str] = {}
    """The entries of `require` that come from constraints."""
    is_global: bool = False
    fails_over: bool = False
    has_mesh: bool = False
    """Whether ``publish = "site"`` stands for the routing mesh."""
    max_per_device: int = 0
    """How many replicas may share a device; 0 for any number."""
