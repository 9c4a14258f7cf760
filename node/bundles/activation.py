"""Starts the bundle service when it is first needed, so that an idle daemon does not import it."""

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from msgspec import Struct, field

from node.bundles.context import OFFER_KEY, STAGING_FOLDER, BundleContext
from node.images.source_config import SourceConfig

if TYPE_CHECKING:
    from node.bundles.service import BundleService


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

    def sources(self, image_key: str, reader: str = "") -> Sequence[SourceConfig]:
        """Return the bundle if it has an image, and if the neighbour ``reader`` may read it."""
        return self._service.sources(image_key, reader) if self._service else ()

    def status(self) -> dict[str, Any]:
        """Return the progress of the bundle that was imported here; empty if there is none."""
        return self._service.status if self._service else {}
