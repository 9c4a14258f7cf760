"""The order that `edgectl upgrade --bridge` signs into a job, for images without an updater."""

from msgspec import Struct

from edge.documents.upgrades import Release

OLD_SCHEMA = 10
"""The newest document schema of Tutti 0.2.0."""


class BridgeOrder(Struct, frozen=True, kw_only=True):
    """The release to install, and the terms of its trial in seconds."""

    release: Release
    healthy_for: float
    deadline: float
    floor: int
    """The number of the fleet's newest upgrade, which must not replace this release."""
