"""Runs the periodic health check of each container in its own task."""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from functools import partial

from msgspec import Struct, field

from edge.model import Health
from node.containers import container_spec
from node.containers.container_spec import HostSettings
from node.containers.probes import Prober
from node.containers.replica import Container, HealthVerdict, Replica
from node.desired.agent import Agent
from node.desired.wakeup import Wakeup
from node.network import permissions
from node.reconcile import health
from node.reconcile.health import ProbeState

PAUSE_RETRY_DELAY = 0.2
"""Seconds until a probe is repeated that failed while its container was paused for a snapshot."""


class HealthChecker(Struct, kw_only=True):
    """Runs the health checks and keeps their results; ``clock`` is monotonic."""

    prober: Prober
    agent: Agent
    wakeup: Wakeup
    clock: Callable[[], float]
    states: dict[str, ProbeState] = field(default_factory=dict)
    """The health check state of each container process, by `Container.process_key`."""
    _tasks: dict[str, asyncio.Task[None]] = field(default_factory=dict)
    _checks: dict[str, Health] = field(default_factory=dict)
    """The health check settings of each container process, kept to detect changes."""
    _started: frozenset[str] | None = None
    """The IDs of the containers that had ever run by the last pass; None before the first pass."""

    def health_by_container(self) -> dict[str, HealthVerdict]:
        """Return starting, healthy or unhealthy for each checked container process."""
        return {key: state.verdict for key, state in self.states.items()}

    def unhealthy_reasons(self) -> dict[str, str]:
        """Return why each unhealthy process is unhealthy."""
        return {
            key: health.unhealthy_reason(state, self._checks[key])
            for key, state in self.states.items()
            if state.verdict == "unhealthy" and key in self._checks
        }

    def sync_probe_tasks(
        self,
        group: asyncio.TaskGroup,
        replicas: Iterable[Replica],
        containers: Sequence[Container],
        host: HostSettings,
    ) -> None:
        """Keep one task for each running container that has a health check."""
        running = [each for each in containers if each.is_running]
        wanted = {
            container.process_key: (container, replica)
            for replica in replicas
            if replica.workload.health is not None
            for container in running
            if container.slot == replica.slot
            and container.spec == container_spec.spec_digest(replica, host)
        }
        checks = {key: each.workload.health for key, (_, each) in wanted.items()}
        for key in [k for k in self._tasks if self._checks[k] != checks.get(k)]:
            self._tasks.pop(key).cancel()
            self.states.pop(key, None)
        self._checks = {key: each for key, each in checks.items() if each is not None}
        for key in sorted(wanted.keys() - self._tasks.keys()):
            is_new = self._started is not None and wanted[key][0].id not in self._started
            self._tasks[key] = group.create_task(self._probe(*wanted[key], is_first_start=is_new))
        self._started = frozenset(each.id for each in containers if each.started_at)

    async def _probe(self, container: Container, replica: Replica, *, is_first_start: bool) -> None:
        """Probe one container process until cancelled."""
        check = replica.workload.health
        if check is None:
            return
        policy = partial(permissions.egress_policy, self.agent, replica)
        state = health.initial_state(self.clock(), check, is_first_start=is_first_start)
        while True:
            self.states[container.process_key] = state
            await asyncio.sleep(max(0.0, state.next_at - self.clock()))
            began_at = self.clock()
            problem = await self.prober.probe(container, replica.workload, policy)
            if problem and self.agent.paused_until.get(container.slot, -1.0) >= began_at:
                await asyncio.sleep(PAUSE_RETRY_DELAY)
                continue
            before = state
            state = health.record_result(state, check, self.clock(), problem)
            if state.verdict != before.verdict:
                self.states[container.process_key] = state
                if problem:
                    self.agent.emit_event("unhealthy", container.slot, problem)
                self.wakeup.request_replan()
