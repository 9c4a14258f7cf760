"""What the upgrade service needs from the daemon."""

from collections.abc import Awaitable, Callable, Collection
from typing import Protocol

from msgspec import Struct

from edge.documents.upgrades import Release
from edge.model import ReplicaStatus
from node.desired.agent import Agent
from node.reboot.coordination import DowntimeCoordinator
from node.upgrade.exchange import Exchange
from node.uplink.hub_connection import HubConnection


class Downloader(Protocol):
    """The interface of `node.upgrade.download.ReleaseDownloader`."""

    async def download(self, release: Release, running: Release | None) -> None:
        """Put a release's blobs at `Exchange.blob_file`; the running release is the delta base."""

    async def check(self, release: Release | None) -> None:
        """Raise unless a small download from the hub works."""


class UpgradeContext(Struct, frozen=True, kw_only=True):
    """The parts of the daemon that the upgrade service uses."""

    agent: Agent
    exchange: Exchange
    hub: HubConnection
    downtime: Callable[[], DowntimeCoordinator]
    downloader: Callable[[], Downloader]
    test_system: Callable[[Collection[str] | None], Awaitable[dict[str, str]]]
    """Runs `node.upgrade.system_tests.run_tests`."""
    statuses: Callable[[], tuple[ReplicaStatus, ...]]
    neighbours: Callable[[], int]
    """Returns how many neighbours are alive."""
    is_hub_proxy: Callable[[], bool]
    on_status_change: Callable[[], None]
    clock: Callable[[], float]
    """Returns seconds since boot."""
