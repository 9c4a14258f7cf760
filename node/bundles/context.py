"""What the bundle service needs from the daemon, and when it is needed."""

from collections.abc import Awaitable, Callable

from msgspec import Struct

from edge.documents import Report
from edge.model import ReplicaStatus
from netmesh.mesh import Mesh
from netmesh.view import MeshView
from node.desired.agent import Agent
from node.settings import Settings

STAGING_FOLDER = "bundle"
"""The folder, within the state folder, to which `edge-node import` copies a bundle."""
PROGRESS_KEY = "bundle-progress"
"""The gossip key of a device's progress."""
OFFER_KEY = "bundle-offer"
"""The gossip key of the bundle that a device holds."""


def is_needed(agent: Agent, view: MeshView) -> bool:
    """Return whether a bundle has reached this device or a neighbour."""
    return agent.rollouts.is_ahead or any(OFFER_KEY in each for each in view.gossip.values())


class BundleContext(Struct, frozen=True, kw_only=True):
    """The parts of the daemon that the bundle service uses."""

    agent: Agent
    settings: Settings
    mesh: Mesh
    statuses: Callable[[], tuple[ReplicaStatus, ...]]
    build_report: Callable[[], Awaitable[Report | None]]
    on_desired_change: Callable[[], None]
    on_new_images: Callable[[], None]
    """Retries failed pulls at once."""
    on_status_change: Callable[[], None]
