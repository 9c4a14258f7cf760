"""Starts the bundle service when it is first needed. An idle daemon imports only this module."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Any, Protocol

from msgspec import Struct, field

from edge.documents import Report
from edge.model import ReplicaStatus
from netmesh.view import MeshView
from node.desired.agent import Agent
from node.images.source_config import SourceConfig
from node.settings import Settings

if TYPE_CHECKING:
    from node.bundles.service import BundleService

STAGING_FOLDER = "bundle"
"""The folder, within the state folder, to which `edge-node import` copies a bundle."""
PROGRESS_KEY, OFFER_KEY = "bundle-progress", "bundle-offer"
"""The gossip keys of a device's progress, and of the bundle that it holds."""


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


class BundleActivator(Struct):
    """Stands in for the bundle service until a bundle reaches this device or a neighbour."""

    context: BundleContext
    _service: "BundleService | None" = None
    _needed: asyncio.Event = field(default_factory=asyncio.Event)

    async def run(self) -> None:
        """Wait until the service is needed, then run it until cancelled."""
        if (self.context.settings.state / STAGING_FOLDER).exists():
            self._needed.set()
        self.wake()
        await self._needed.wait()
        from node.bundles.service import BundleService

        self._service = BundleService(self.context)
        await self._service.run()

    def wake(self) -> None:
        """Handle a change of this device's status or of the neighbours."""
        if self._service is not None:
            self._service.wakeup.set()
        elif self.context.agent.rollouts.is_ahead or any(
            OFFER_KEY in entries for entries in self.context.mesh.view.gossip.values()
        ):
            self._needed.set()

    def handle_import(self) -> None:
        """Handle the signal by which `edge-node import` announces a bundle."""
        self._needed.set()
        self.wake()

    def handle_message(self, device: str, body: bytes) -> bool:
        """Handle a neighbour's message; return False if it is not about bundles."""
        return self._service is not None and self._service.transfers.handle_message(device, body)

    def sources(self, image_id: str, reader: str = "") -> Sequence[SourceConfig]:
        """Return the bundle if it has an image, and if the neighbour ``reader`` may read it."""
        return self._service.sources(image_id, reader) if self._service else ()

    def status(self) -> dict[str, Any]:
        """Return the progress of the bundle that was imported here; empty if there is none."""
        return self._service.status if self._service else {}
