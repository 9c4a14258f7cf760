"""The reconcile loop of a simulated daemon: the real planner, run in virtual time.

It works like `node.reconcile.loop`, but sees changes to its containers immediately.
"""

from collections.abc import Callable
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from functools import partial

from edge.errors import EdgeError, RuntimeFailure
from edge.model import ReplicaStatus
from edge.sim.device.failover import SimFailoverLoop
from edge.sim.device.jobs import SimJobRunStore
from edge.sim.device.runtime import NEVER, SimRuntime
from node.containers.actions import Action, Start
from node.containers.replica import Replica, RuntimeSnapshot
from node.desired.agent import Agent
from node.desired.observed import ObservedState
from node.lease.guard import WAIT_TIMEOUT
from node.reconcile import health, outcome, planner
from node.reconcile.health import ProbeState
from node.reconcile.planner import ActionChain, PlannerInput, ReconcilePlan, RestartHistory

QUORUM_POLL_INTERVAL = 0.02
"""Seconds between checks whether a quorum of devices has recorded a job attempt."""


@dataclass(slots=True, kw_only=True)
class SimReconciler:
    """The simulated reconcile loop, which starts and stops containers to match desired state."""

    agent: Agent
    site: SimFailoverLoop
    runtime: SimRuntime
    later: Callable[[float, Callable[[], None]], None]
    """Runs an action after so many seconds, if the daemon is still alive."""
    wake: Callable[[], None]
    runs: SimJobRunStore
    statuses: tuple[ReplicaStatus, ...] = ()
    _history: RestartHistory = field(default_factory=dict)
    _probes: dict[str, ProbeState] = field(default_factory=dict)
    _busy: set[str] = field(default_factory=set)
    """The replicas for which container actions are in progress."""
    _vote_deadlines: dict[str, float] = field(default_factory=dict)
    """For each job attempt that waits to start, the deadline for a quorum to record it."""

    def reconcile(self) -> float:
        """Start the container actions that are due; return when to reconcile next."""
        agent = self.agent
        now = self.site.clock()
        agent.apply_due_updates()
        agent.rollouts.remove_expired_old_replicas(now)
        inventory = self._inventory()
        newer = self.runs.advance(agent.replicas(), inventory.containers, self._busy, self._history)
        replicas = (*agent.blue_replicas(), *newer)
        probe_at = self._probe(replicas, now)
        observed = PlannerInput(
            standbys=agent.standby_replicas(),
            snapshot=inventory,
            jobs=self.runs.states,
            secret_digests=dict(self.runtime.provided),
            verdicts={key: probe.verdict for key, probe in self._probes.items()},
            busy=frozenset(self._busy),
            clock=max(agent.device.clock(), agent.ledger.floor),
        )
        plan = planner.plan_container_actions(
            replicas, observed, self._history, self.runtime.host, now
        )
        self._history = plan.history
        self.statuses = plan.statuses
        failing = self._check_rollouts(plan, now)
        for chain in plan.chains:
            if chain.key not in failing:  # do not repair a revision that has failed
                self._busy.add(chain.key)
                self._perform(chain)
        agent.observed = ObservedState(
            containers=observed.snapshot.containers,
            images=observed.snapshot.images,
            busy=frozenset(self._busy),
            statuses=self.statuses,
            failed_runs=self.runs.failed_runs(),
            is_complete=True,
        )
        times = (probe_at, plan.wake_at, agent.rollouts.bake.next_evaluation_time())
        return min(each for each in times if each is not None)

    def _inventory(self) -> RuntimeSnapshot:
        """Return the device's images and containers, except those of lost deployments."""
        agent = self.agent
        untouchable = agent.replicas_missing_revision()
        lost = agent.rollouts.old_replicas_missing_revision(agent.assigned, agent.revisions)
        known = (each for each in self.runtime.created.values() if each.slot not in untouchable)
        containers = (each for each in known if (each.slot, each.version) not in lost)
        return RuntimeSnapshot(containers=tuple(containers), images=frozenset(self.runtime.images))

    def _probe(self, replicas: tuple[Replica, ...], now: float) -> float:
        """Health-check containers until they pass; return the time of the next check.

        In the simulator, a healthy container never becomes unhealthy.
        """
        checks = {container.slot: container.workload.health for container in replicas}
        probes: dict[str, ProbeState] = {}
        for container in self.runtime.created.values():
            check = checks.get(container.slot)
            if check is None or not container.is_running:
                continue
            probe = self._probes.get(container.process_key) or health.initial_state(now, check)
            if probe.verdict != "healthy" and now >= probe.next_at:
                ready_at = self.runtime.running[container.id].ready_at
                problem = "" if ready_at <= self.runtime.kernel.now else "no answer"
                probe = health.record_result(probe, check, now, problem)
            probes[container.process_key] = probe
        self._probes = probes
        waiting = (e.next_at for e in probes.values() if e.verdict != "healthy")
        return min(waiting, default=NEVER)

    def _check_rollouts(self, plan: ReconcilePlan, now: float) -> AbstractSet[str]:
        """Roll back new revisions that did not stay healthy; return the replica IDs."""
        observations = []
        for status in plan.statuses:
            history = plan.history[status.slot]
            probe = self._probes.get(history.process_key)
            observations.append(health.health_sample(status, history, probe))
        result = self.agent.evaluate_rollout_health(observations, now)
        for slot, reason in result.failing.items():
            self.agent.fail_revision(slot, reason, "")
        if result.passed or result.failing:
            self.wake()
        return result.failing.keys()

    def _perform(self, chain: ActionChain, index: int = 0) -> None:
        """Perform a sequence of container actions in order, starting at ``index``."""
        now = self.site.clock()
        try:
            if index < len(chain.actions):
                if not self._is_recorded(chain.actions[index]):
                    self.later(QUORUM_POLL_INTERVAL, partial(self._perform, chain, index))
                    return
                proceed = partial(self._perform, chain, index + 1)
                self._begin(chain.actions[index], proceed)
                return
            self._history = outcome.record_actions_succeeded(self._history, chain, now)
        except EdgeError as error:
            self._history = outcome.record_actions_failed(self._history, chain, str(error), now)
            self.agent.emit_event("failed", chain.key, str(error))
        self._busy.discard(chain.key)
        self.wake()

    def _begin(self, action: Action, proceed: Callable[[], None]) -> None:
        """Begin a container action. Starting a container first checks that it is allowed to run."""
        if isinstance(action, Start):
            self.site.admit_now(action.slot, action.container)
            self.agent.rollouts.mark_revision_started(action.slot, action.version)
            self.runs.mark_started(action.slot, action.version)
        terms = {slot: each.term for slot, each in self.agent.assigned.items()}
        self.runtime.perform_action(action, terms, lambda: self.later(0.0, proceed))

    def _is_recorded(self, action: Action) -> bool:
        """Return whether a quorum of devices has recorded the job attempt about to start.

        Raises `RuntimeFailure` if too few record it in time.
        """
        if not isinstance(action, Start) or not (
            note := self.runs.attempt_record_for_quorum(action.slot)
        ):
            return True
        now = self.site.clock()
        leasing = self.site.failover.leasing
        deadline = self._vote_deadlines.get(note)
        if deadline is None:
            self._vote_deadlines[note] = now + WAIT_TIMEOUT
            self.site.record_job_run(action.slot, note)
            self.wake()
            return False
        if leasing.is_note_recorded(action.slot, note):
            del self._vote_deadlines[note]
            return True
        if now < deadline:
            return False
        del self._vote_deadlines[note]
        raise RuntimeFailure(f"cannot start {action.slot}: no quorum confirmed the job run")
