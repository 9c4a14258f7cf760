"""The environment of a simulated daemon."""

from collections.abc import Callable
from dataclasses import dataclass

from edge.sim.broker import Broker
from edge.sim.device.disk import Disk
from edge.sim.device.runtime import Containers
from edge.sim.device.site import Ram
from edge.sim.fleet import Machine
from edge.sim.kernel import Kernel
from netmesh.view import Address
from node.device.journal import Event


@dataclass(frozen=True, slots=True, kw_only=True)
class Place:
    """A simulated daemon's dependencies, all of which outlive its process."""

    machine: Machine
    kernel: Kernel
    broker: Broker
    disk: Disk
    ram: Ram
    containers: Containers
    booted_at: float
    wall: Callable[[], float]
    address: Callable[[], str]
    told: Callable[[Event], None]
    send: Callable[[bytes, Address], None]
    name_of: Callable[[str], str]
    """Device id → name."""
    names: str
    """Identifies this start of the daemon, and seeds its random numbers."""
