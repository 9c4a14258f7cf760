"""Keeps asking the containers that have a health check, each life of one by itself."""

import asyncio
from collections.abc import Callable, Iterable
from functools import partial

from msgspec import Struct, field

from edge.model import Health
from node.containers import container_spec
from node.containers.container_spec import Host
from node.containers.probes import Prober
from node.containers.replica import Container, Replica, Verdict
from node.desired.agent import Agent
from node.desired.wakeup import Bell
from node.network import permissions
from node.reconcile import health
from node.reconcile.health import Pulse


class Probing(Struct, kw_only=True):
    """What the probes of all containers have shown; ``clock`` never jumps."""

    prober: Prober
    agent: Agent
    bell: Bell
    clock: Callable[[], float]
    pulses: dict[str, Pulse] = field(default_factory=dict)
    """By life."""
    _tasks: dict[str, asyncio.Task[None]] = field(default_factory=dict)
    _checks: dict[str, Health] = field(default_factory=dict)
    """What each life is probed by: a version may change that and nothing else."""

    def verdicts(self) -> dict[str, Verdict]:
        """Return what the probes say of each life."""
        return {life: pulse.verdict for life, pulse in self.pulses.items()}

    def complaints(self) -> dict[str, str]:
        """Return why lives are unhealthy."""
        return {
            life: health.complaint(pulse, self._checks[life])
            for life, pulse in self.pulses.items()
            if pulse.verdict == "unhealthy" and life in self._checks
        }

    def keep(
        self,
        group: asyncio.TaskGroup,
        replicas: Iterable[Replica],
        containers: Iterable[Container],
        host: Host,
    ) -> None:
        """Have one task for each running container that has a health check."""
        running = [each for each in containers if each.is_running]
        wanted = {
            container.life: (container, replica)
            for replica in replicas
            if replica.workload.health is not None
            for container in running
            if container.slot == replica.slot
            and container.spec == container_spec.digest(replica, host)
        }
        checks = {life: each.workload.health for life, (_, each) in wanted.items()}
        for life in [k for k in self._tasks if self._checks[k] != checks.get(k)]:
            self._tasks.pop(life).cancel()
            self.pulses.pop(life, None)
        self._checks = {life: each for life, each in checks.items() if each is not None}
        for life in sorted(wanted.keys() - self._tasks.keys()):
            task = group.create_task(self._probe(*wanted[life]))
            self._tasks[life] = task

    async def _probe(self, container: Container, replica: Replica) -> None:
        """Probe one life of a container until it is over."""
        check = replica.workload.health
        if check is None:
            return
        policy = partial(permissions.egress_policy, self.agent, replica)
        pulse = health.begin(self.clock(), check)
        while True:
            self.pulses[container.life] = pulse
            await asyncio.sleep(max(0.0, pulse.next_at - self.clock()))
            problem = await self.prober.probe(container, replica.workload, policy)
            before, pulse = pulse, health.record(pulse, check, self.clock(), problem)
            if pulse.verdict != before.verdict:
                self.pulses[container.life] = pulse
                if problem:
                    self.agent.tell("unhealthy", container.slot, problem)
                self.bell.plan()
