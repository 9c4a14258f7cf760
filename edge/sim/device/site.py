"""The failover loop of a simulated device, with its files on the simulated disk."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from edge.errors import RuntimeFailure
from edge.names import Slot
from edge.sim.device.disk import NOWHERE, Disk
from edge.sim.device.runtime import Containers
from node.failover.loop import Site
from node.failover.saved import MEMORY, Memory
from node.failover.scene import Own
from node.lease.guard import GuardedLease, Leases
from node.lease.lease import Promise


@dataclass(slots=True, kw_only=True)
class Ram:
    """State that survives a daemon restart but not a reboot."""

    leases: dict[Slot, GuardedLease] = field(default_factory=dict)
    promises: dict[str, Promise] | None = None


class LeaseFiles(Leases):
    """Lease files in the simulated tmpfs, enforced by the guard of `SimRuntime`."""

    def __init__(self, ram: Ram, containers: Containers, booted_at: float) -> None:
        """Deadlines are in the machine's own clock, which starts at ``booted_at``."""
        super().__init__(NOWHERE)
        self._ram = ram
        self._containers = containers
        self._booted_at = booted_at

    def write(self, slot: Slot, deadline: float, pidfile: Path, container: str) -> None:
        """Make the guard kill a slot's container at ``deadline``."""
        self._ram.leases[slot] = GuardedLease(
            deadline=deadline, pidfile=pidfile, container=container
        )
        self._containers.lease(slot, deadline + self._booted_at)

    def remove(self, slot: Slot) -> None:
        """Stop guarding a slot."""
        self._ram.leases.pop(slot, None)
        self._containers.lease(slot, None)

    def read_all(self) -> Mapping[Slot, GuardedLease]:
        return dict(self._ram.leases)

    def is_guarded(self, now: float) -> bool:  # noqa: ARG002 - as the real one
        """Return True: the simulated guard is always running."""
        return True

    def has_seen(self, since: float) -> bool:  # noqa: ARG002 - as the real one
        """Return True: the simulated guard checks often enough."""
        return True

    def ensure(self, now: float) -> None:
        """Do nothing: the simulated machine starts its own guard."""


class SimMemory(Memory):
    """Failover state, stored on the simulated disk and in the simulated tmpfs."""

    def __init__(self, disk: Disk, ram: Ram) -> None:
        super().__init__(NOWHERE, NOWHERE)
        self._simulated = disk
        self._ram = ram

    def promises(self) -> Mapping[str, Promise] | None:
        """Return the lease promises made since this boot."""
        return self._ram.promises

    def _load(self) -> bytes | None:
        return self._simulated.file(MEMORY)

    def _store(self, content: bytes) -> None:
        self._simulated.save(MEMORY, content)

    def _store_promises(self, promises: Mapping[str, Promise]) -> None:
        self._ram.promises = dict(promises)


@dataclass(slots=True, kw_only=True)
class SimSite(Site):
    """The real failover loop, on a simulated machine."""

    containers: Containers
    booted_at: float

    def admit_at_once(self, slot: Slot, container: str) -> None:
        """Run the admission check synchronously; nothing in a simulation blocks."""

        async def inspect(container: str) -> tuple[str, Path]:
            return container, NOWHERE

        try:
            self.admit(slot, container, inspect).send(None)
        except StopIteration:
            return
        raise RuntimeFailure(f"cannot start {slot}: it would have to wait")

    def _local_replica(self, slot: Slot) -> Own:
        here, now = self.agent.here, self.clock() + self.booted_at
        runs = [e for e in self.containers.running.values() if e.slot == slot]
        return Own(
            is_running=bool(runs) or slot in here.busy,
            is_healthy=here.serves(slot) > 0,
            running_for=now - min((each.began_at for each in runs), default=now),
            is_prepared=self.agent.is_prepared(slot),
            version=self.agent.version(slot),
        )
