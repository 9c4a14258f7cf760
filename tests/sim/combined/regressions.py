"""Checks that a fault never undoes a finished update or rollback."""

from dataclasses import dataclass

from edge.documents import Deployment
from edge.names import deployment_of
from edge.tools.sim.device.runtime import FAULT_VARIABLE, ContainerRun
from tests.sim.combined.facts import Facts, is_bad, signed_at
from tests.sim.combined.failures import Allowance, Rule

SPREAD_SECONDS = 7.0
"""Time after the bake time in which all devices learn the outcome."""
MIN_BAKE_SECONDS = 3.0


@dataclass(frozen=True)
class _Outcome:
    newest: Deployment
    in_force: Deployment
    informed: frozenset[str]
    """The devices that were in contact with the hub while the deployment settled."""
    slots: frozenset[str]
    """The replicas that have settled. A stopped one has yet to be updated, or to fail."""
    holds: dict[str, int]
    """The held sites at the time. A site must settle again when its hold changes."""


class RegressionMonitor:
    """Once a deployment has settled on a revision, no informed device may start the other one."""

    def __init__(self, facts: Facts) -> None:
        self.violations: list[str] = []
        self._facts = facts
        self._outcomes: dict[str, _Outcome] = {}
        self._checked = 0
        self._poll()

    def _poll(self) -> None:
        facts = self._facts
        runs = facts.simulation.container_runs
        for run in runs[self._checked :]:
            self._check_start(run)
        self._checked = len(runs)
        informed = frozenset(facts.devices.keys() - facts.disturbed_since(facts.now))
        for name, newest in facts.newest.items():
            if in_force := self._settled_revision(newest, informed):
                slots = frozenset(slot for slot, _ in facts.slots(in_force))
                holds = facts.holds.current(name)
                self._outcomes[name] = _Outcome(newest, in_force, informed, slots, holds)
        facts.simulation.kernel.after(1.0, self._poll)

    def _settled_revision(self, newest: Deployment, informed: frozenset[str]) -> Deployment | None:
        facts = self._facts
        bake = newest.rollout.healthy_for if newest.rollout else MIN_BAKE_SECONDS
        since = facts.now - bake - SPREAD_SECONDS
        if signed_at(newest) > since:
            return None
        runs = [each for each in facts.runs(newest.name) if each.attempt is None]
        bad = [e for e in runs if e.version == newest.version and is_bad(facts.workload(e))]
        # A power cut may end a container before its revision has failed. The rollout then goes on.
        # So it does after a single crash, if the replica then leaves the device.
        if len(bad) == 1 and facts.workload(bad[0]).env[FAULT_VARIABLE] == "crash":
            return None
        has_failed = any(map(self._may_have_failed, bad))
        rollout = newest.rollout
        is_blue_green = rollout is not None and rollout.strategy == "blue-green"
        if has_failed and is_blue_green and rollout.on_failure == "pause":
            return None  # it is not rolled back, so a replica that moves runs both revisions
        revision = facts.fallback(newest) if has_failed else newest
        if revision is None or (revision is newest and not self._has_finished_jobs(newest, since)):
            return None
        services = {slot: each for slot, each in facts.slots(revision) if each.run is None}
        recent = [each for each in runs if (each.ended_at or facts.now) > since]
        is_settled = {each.slot for each in recent} == services.keys() and all(
            e.ready_at < since and e.node in informed and facts.has_content(e, services[e.slot])
            for e in recent
        )
        return revision if is_settled else None

    def _may_have_failed(self, run: ContainerRun) -> bool:
        """Return False if a bad container ended before it could exit or become unhealthy."""
        workload = self._facts.workload(run)
        health = workload.health
        is_unhealthy = workload.env[FAULT_VARIABLE] == "unhealthy"
        if is_unhealthy and health and run.was_stopped and run.ended_at:
            return run.ended_at - run.began_at >= (health.fail_after - 1) * health.every
        return run.is_running or run.was_stopped or run.exit_code is not None

    def _has_finished_jobs(self, revision: Deployment, at: float) -> bool:
        """Return whether no job can still fail the rollout."""
        jobs = {slot: each for slot, each in self._facts.slots(revision) if each.run}
        runs = (e for e in self._facts.runs(revision.name) if e.version == revision.version)
        return jobs.keys() <= {e.slot for e in runs if e.exit_code == 0 and (e.ended_at or at) < at}

    def _check_start(self, run: ContainerRun) -> None:
        facts = self._facts
        name = deployment_of(run.slot)
        outcome = self._outcomes.get(name)
        if outcome is None or outcome.newest is not facts.newest.get(name):
            return
        if run.slot not in outcome.slots or outcome.holds != facts.holds.current(name):
            return
        workload = dict(facts.slots(outcome.in_force)).get(run.slot)
        if not workload or run.attempt is not None or facts.has_content(run, workload):
            return
        excuses = {
            Allowance.OUTCOME_MISSED: run.node not in outcome.informed,
            Allowance.ROLLOUT_COMMAND: facts.controls[name, outcome.newest.version],
        }
        if not facts.is_excused(excuses):
            started = f"{run.node} at {run.began_at:.1f} s started revision {run.version}"
            settled = f"which had settled on revision {outcome.in_force.version}"
            self.violations.append(f"{Rule.REGRESSION}: {started} of {run.slot}, {settled}")
