"""The daemon's entry points to image sharing. The rest is imported when it is first needed."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING

from edge.blobs.stored_layers import StoredFile
from edge.documents.upgrades import Release
from netmesh.mesh import Mesh
from node.desired.agent import Agent
from node.device import zstd_support
from node.images.source_config import SHARING_PREFIX, BundleLookup, Claim, SourceConfig

if TYPE_CHECKING:
    from node.images.sharing.service import SharingService


class SharingHooks:
    """Connects the puller, the mesh and the hub proxy's port to a `SharingService`."""

    def __init__(
        self,
        agent: Agent,
        mesh: Mesh,
        store: Callable[[], Path],
        bundles: BundleLookup,
        releases: Callable[[Release], dict[str, StoredFile]],
    ) -> None:
        """``store`` returns Podman's storage folder, and ``releases`` a release's local blobs."""
        self._agent = agent
        self._mesh = mesh
        self._store = store
        self._bundles = bundles
        self._releases = releases
        self._service: SharingService | None = None

    def claim(self, claim: Claim) -> AbstractAsyncContextManager[Sequence[SourceConfig]]:
        """Implement `ClaimHook`."""
        return self._load().claim(claim) if self._mesh.view.peers else nullcontext(())

    def handle_message(self, device: str, body: bytes) -> bool:
        """Handle a neighbour's message; return False if it is not about image sharing."""
        if not body.startswith(SHARING_PREFIX):
            return False
        if zstd_support.can_read_packs():  # otherwise it cannot make them either
            self._load().handle_message(device, body)
        return True

    def handle_view_change(self) -> None:
        """Stop waiting for a neighbour that has gone down."""
        if self._service is not None:
            self._service.step()

    async def accept(self, reader: asyncio.StreamReader, descriptor: int) -> None:
        """Take over a connection whose first byte, already read, was not that of TLS."""
        if self._service is not None:  # otherwise nothing was offered
            await self._service.accept(reader, descriptor)

    def _load(self) -> "SharingService":
        if self._service is None:
            from node.images.sharing.service import SharingService  # noqa: PLC0415 - saves memory

            self._service = SharingService(
                self._agent, self._mesh, self._store, self._bundles, self._releases
            )
        return self._service
