"""Runs the periodic health check of each container in its own task."""

import asyncio
from collections.abc import Callable
from functools import partial

from msgspec import Struct, field

from node.containers.probes import Prober
from node.desired.wakeup import Wakeup
from node.network import permissions
from node.reconcile.probe_tracker import Probe, ProbeTracker


class HealthChecker(Struct, kw_only=True):
    """Runs the health checks that ``probes`` lists; ``clock`` is monotonic."""

    prober: Prober
    probes: ProbeTracker
    wakeup: Wakeup
    clock: Callable[[], float]
    _tasks: dict[Probe, asyncio.Task[None]] = field(default_factory=dict)

    def sync_probe_tasks(self, group: asyncio.TaskGroup) -> None:
        """Keep one task for each active health check."""
        active = self.probes.active.values()
        for probe in self._tasks.keys() - active:
            self._tasks.pop(probe).cancel()
        for probe in active:
            if probe not in self._tasks:
                self._tasks[probe] = group.create_task(self._run(probe))

    async def _run(self, probe: Probe) -> None:
        """Probe one container process until cancelled."""
        policy = partial(permissions.egress_policy, self.probes.agent, probe.replica)
        while True:
            await asyncio.sleep(max(0.0, probe.state.next_at - self.clock()))
            began_at = self.clock()
            problem = await self.prober.probe(probe.container, probe.replica.workload, policy)
            if problem and probe.check.command and probe.state.verdict == "healthy":
                self.wakeup.request_container_refresh()  # shows whether Podman is at fault
            if self.probes.record_result(probe, problem, began_at, self.clock()):
                self.wakeup.request_replan()
