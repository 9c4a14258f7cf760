"""What the bundle service needs from the daemon, and when it is needed."""

from collections.abc import Awaitable, Callable
from typing import Protocol

from msgspec import Struct

from edge.documents import Report
from edge.model import ReplicaStatus
from netmesh.view import MeshView
from node.desired.agent import Agent
from node.settings import Settings

STAGING_FOLDER = "bundle"
"""The folder, within the state folder, to which `edge-node import` copies a bundle."""
PROGRESS_KEY, OFFER_KEY = "bundle-progress", "bundle-offer"
"""The gossip keys of a device's progress, and of the bundle that it holds."""


def is_needed(agent: Agent, view: MeshView) -> bool:
    """Return whether a bundle has reached this device or a neighbour."""
    return agent.rollouts.is_ahead or any(OFFER_KEY in each for each in view.gossip.values())


class BundleMesh(Protocol):
    """The part of `netmesh.mesh` that the bundle service uses."""

    @property
    def view(self) -> MeshView:
        """Return the latest membership view of the site."""

    def announce(self, key: str, body: bytes) -> None:
        """Gossip an entry to all peers, including those that join later."""

    def withdraw(self, key: str) -> None:
        """Remove a gossip entry."""

    def send_message(self, device: str, body: bytes) -> None:
        """Send one message to a peer, best effort."""


class BundleContext(Struct, frozen=True, kw_only=True):
    """The parts of the daemon that the bundle service uses."""

    agent: Agent
    settings: Settings
    mesh: BundleMesh
    statuses: Callable[[], tuple[ReplicaStatus, ...]]
    build_report: Callable[[], Awaitable[Report | None]]
    on_desired_change: Callable[[], None]
    on_new_images: Callable[[], None]
    """Retries failed pulls at once."""
    on_status_change: Callable[[], None]
