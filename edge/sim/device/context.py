"""The environment of a simulated daemon."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from edge.sim.broker import SimBroker
from edge.sim.device.disk import SimDisk, SimJournal
from edge.sim.device.failover import SimTmpfs
from edge.sim.device.lan import SimInterface
from edge.sim.device.oracle import DataOracle
from edge.sim.device.runtime import SimRuntime
from edge.sim.device.updater import SimDownloader
from edge.sim.device.volumes import SimStorage
from edge.sim.event_loop import SimEventLoop
from edge.sim.fleet import DeviceSpec
from netmesh.view import Address
from node.settings import Settings
from node.upgrade.exchange import Exchange


@dataclass(frozen=True, slots=True, kw_only=True)
class DaemonContext:
    """A simulated daemon's dependencies, all of which outlive its process."""

    spec: DeviceSpec
    kernel: SimEventLoop
    broker: SimBroker
    disk: SimDisk
    ram: SimTmpfs
    interface: SimInterface
    containers: SimRuntime
    booted_at: float
    wall: Callable[[], float]
    address: Callable[[], str]
    journal: SimJournal
    send: Callable[[bytes, Address], None]
    find_uplink: Callable[[], str]
    """Returns the address of the device through which this one reaches the hub, or ""."""
    settings: Settings
    exchange: Exchange
    downloader: SimDownloader
    instance: str
    """Identifies this start of the daemon, and seeds its random numbers."""
    storage: SimStorage
    oracle: DataOracle
    connect: Callable[[str], Any]
    """Returns the `SimDriver` of the device with a given ID, or None if it cannot be reached."""
    loss: Callable[[], float]
    """Returns the fraction of packets that the network loses now."""
