"""The scheduler's view of a device: its hardware, its state and its load.

`NodeView` is the immutable input. `Load` is the scheduler's running total for one
device, and is not part of the result.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Literal

import msgspec

from edge.model import Facts, Port, VolumeStatus, Workload
from edge.model.replication import DataStatus
from edge.names import FACT_PREFIX, NodeName, SiteName, Slot
from edge.placement import ports
from edge.util.units import GIB, MIB

Scheduling = Literal["active", "cordoned", "drained"]

LABEL_VALUE_MAX = 63  # `edge.names.LABEL_VALUE`
SYSTEM_RESERVED_MEMORY = 64 * MIB
"""Bytes of each device's memory kept free for Tutti itself (45 MiB when idle) and a margin."""

GPIO_CHIP_PREFIX = "/dev/gpiochip"
_NOT_IN_VALUE = re.compile(r"[^A-Za-z0-9._-]+")


class NodeView(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """A device as the scheduler sees it.

    If ``architecture`` is "", the hardware is not known yet and hardware checks are skipped. The
    device itself then rejects what it cannot run.
    """

    name: NodeName
    site: SiteName
    labels: Mapping[str, str] = msgspec.field(default_factory=dict)
    """The labels set by operators, plus the ``fact.*`` labels derived from the hardware."""
    site_values: Mapping[str, str] = {}
    """The values in the record of the device's site."""
    scheduling: Scheduling = "active"
    ready: bool = True
    """Whether the device may run workloads; False while it awaits an operator's approval."""
    reporting: bool = True
    """Whether the device has sent a status report recently."""
    has_resigned: bool = False
    """Whether the device is sick, so that it can neither take nor hand over replicas or data."""
    kept_slots: tuple[Slot, ...] = ()
    """The replicas that still work on a sick device, and that it has therefore not given up."""
    architecture: str = ""
    """The device's CPU architecture, such as ``arm64``."""
    memory: int = 0
    """Total memory in bytes."""
    cpus: int = 0
    devices: tuple[str, ...] = ()
    """The device's commonly used files in /dev, and its CDI names."""
    device_marks: str = ""
    """Short hashes of the device's less common /dev file names (`edge.model.Facts`)."""
    cdi_problems: tuple[str, ...] = ()
    unlimited: tuple[str, ...] = ()
    trouble: str = ""
    ports: tuple[Port, ...] = ()
    """Ports that something other than Tutti listens on."""
    sealed: frozenset[str] = frozenset()
    """The secrets that the device can decrypt, as ``deployment/name``."""
    unverifiable: frozenset[str] = frozenset()
    """The deployments that the device would reject for a removed or expired signing key."""
    schema: int = 0
    """The highest document schema version that the device supports; 0 if unknown."""
    volumes: tuple[VolumeStatus, ...] | None = None
    """The volumes on the device, or None if it does not report them."""
    former_slots: tuple[Slot, ...] = ()
    """Replicas that last ran on this device and are now unassigned."""
    features: tuple[str, ...] = ()
    """The optional features that the device supports; only `edgectl` fills this in."""
    data: tuple[DataStatus, ...] | None = None
    """The device's replicated or moving volumes; None if it is too old to move any."""

    @property
    def is_working(self) -> bool:
        """Return whether the device is neither offline nor sick."""
        return self.reporting and not self.has_resigned

    def is_serving(self, slots: Iterable[str]) -> bool:
        """Return whether the device can still run at least one of the replicas ``slots``.

        It must be online. If it is sick, one of those replicas must still be working on it.
        """
        return self.is_working or (self.reporting and any(e in self.kept_slots for e in slots))

    @property
    def is_known(self) -> bool:
        """Return whether the device has ever reported its hardware details."""
        return bool(self.architecture)


NodesByName = Mapping[NodeName, NodeView]


class Held(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """A replica's current device, and the workload definition it was scheduled with."""

    node: NodeName
    workload: Workload


@dataclass(slots=True)
class Load:
    """The memory, replicas and ports reserved on one device so far."""

    memory: int = 0
    """The reserved memory in bytes."""
    replicas: int = 0
    ports: dict[tuple[int, str], list[tuple[Port, Slot]]] = field(default_factory=dict)

    def copy(self) -> Load:
        """Return a copy of the device's reservations, for trying out a placement."""
        ports = {key: [*held] for key, held in self.ports.items()}
        return Load(memory=self.memory, replicas=self.replicas, ports=ports)

    def add(self, slot: Slot, workload: Workload) -> None:
        """Reserve the memory and ports of one replica on the device."""
        self.memory += workload.reserved
        self.replicas += 1
        for port in workload.ports:
            self.ports.setdefault((port.host, port.protocol), []).append((port, slot))

    def holder(self, port: Port) -> Slot | None:
        """Return the ID of the replica whose published port conflicts with ``port``, if any."""
        for other, slot in self.ports.get((port.host, port.protocol), ()):
            if ports.ports_conflict(port, other):
                return slot
        return None


def free_memory(node: NodeView, load: Load) -> int:
    """Return the bytes of memory that are not reserved; may be negative."""
    return node.memory - SYSTEM_RESERVED_MEMORY - load.memory


def facts_labels(facts: Facts) -> dict[str, str]:
    """Convert a device's reported hardware details into ``fact.`` labels.

    ``fact.memory_gib`` is rounded to whole GiB, because a board sold with 4 GB reports
    3.7. A fact that is not reported has no label.
    """
    labels = _hardware_labels(
        facts.architecture, facts.model, facts.cpus, _round_to_gib(facts.memory)
    ).copy()
    if facts.serial and (serial := _label_value(*facts.serial.split())) not in {"", "0"}:
        labels[f"{FACT_PREFIX}serial"] = serial
    if disk := _round_to_gib(facts.disk_total):
        labels[f"{FACT_PREFIX}disk_gib"] = str(disk)
    if facts.cameras:
        labels[f"{FACT_PREFIX}cameras"] = str(facts.cameras)
    if chips := [each for each in facts.devices if each.startswith(GPIO_CHIP_PREFIX)]:
        labels[f"{FACT_PREFIX}gpio_chips"] = str(len(chips))
    return labels


@lru_cache(maxsize=64)  # most devices have the same model
def _hardware_labels(architecture: str, model: str, cpus: int, memory_gib: int) -> dict[str, str]:
    return {
        f"{FACT_PREFIX}arch": _label_value(architecture),
        f"{FACT_PREFIX}cpus": str(cpus),
        f"{FACT_PREFIX}memory_gib": str(memory_gib),
        f"{FACT_PREFIX}model": _label_value(*model.split()),
    }


def _round_to_gib(size: int) -> int:
    return (size + GIB // 2) // GIB


def _label_value(*words: str) -> str:
    """Join ``words`` into a valid label value: ``Raspberry-Pi-4``."""
    text = _NOT_IN_VALUE.sub("-", "-".join(words))[:LABEL_VALUE_MAX]
    return text.strip("._-")
