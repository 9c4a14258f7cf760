"""Plays one seed: deploys, then commands and faults, then time for the fleet to settle.

A last power cut then shows whether the fleet can still fail over after all those changes.
"""

from dataclasses import dataclass
from random import Random

from edge.documents import Deployment, Document
from edge.names import deployment_of
from edge.placement.replica_revisions import is_superseded
from edge.sim import fleet
from edge.sim.device.runtime import ContainerRun
from edge.sim.event_loop import TraceEntry
from edge.sim.operator import DEPLOY_TIME
from edge.sim.results import runner
from edge.sim.scenario import faults
from edge.sim.scenario.scenario import Scenario
from edge.sim.simulation import Simulation
from tests.sim.combined import convergence, diagnosis, edgectl, manifests, site_rules
from tests.sim.combined.convergence import Gap
from tests.sim.combined.facts import Facts
from tests.sim.combined.incidents import FAILOVER_SECONDS, Incidents
from tests.sim.combined.operator import RandomOperator
from tests.sim.combined.regressions import RegressionMonitor
from tests.sim.combined.site_operator import SiteOperator

FLEETS = ({"a": 2}, {"a": 3}, {"a": 3}, {"a": 3}, {"a": 3, "b": 1}, {"a": 2, "b": 2})
SHOP_FLEETS = (
    {"shop-1": 3},
    {"shop-1": 2, "shop-2": 2},
    {"shop-1": 3, "shop-2": 1},
    {"shop-1": 2, "shop-2": 2, "office": 1},
)
SITE_SHARE = 0.7
"""The share of seeds that also draw the keys for applications at every site."""
SECOND_DEPLOY_SHARE = 0.4
"""The share of those seeds that aim a second deploy at an unfinished rollout."""
STALL_SHARE = 0.2
"""The share of seeds that end with link stalls and another power cut."""
PAUSES = ((0.1, 3.0), (3.0, 12.0), (12.0, 30.0))
"""Ranges of seconds between two steps, so that some overlap and others find a settled fleet."""
CHECK_INTERVAL = 5.0
STALL_REPORT_SECONDS = 100.0
"""Time for a rollout to start, and to be reported after its deadline."""
SETTLE_TIMEOUT = 400.0
"""Seconds; more than the longest back-off, and the wait for a neighbour after a power cut."""


@dataclass(frozen=True)
class CombinedResult:
    problems: tuple[str, ...]
    features: frozenset[str]
    has_converged: bool
    """False also if a request was infeasible, and the fleet rightly reported that."""
    lines: tuple[TraceEntry, ...]


class CombinedRun:
    """One simulation with its operator, faults and oracle."""

    def __init__(self, seed: int, site_share: float) -> None:
        self._rng = Random(f"{seed} combined")
        has_shops = Random(f"{seed} shops").random() < site_share
        sites = self._rng.choice(SHOP_FLEETS if has_shops else FLEETS)
        devices = fleet.device_specs(sites)
        labels = {each.name: {"role": self._rng.choice(manifests.ROLES)} for each in devices}
        scenario = Scenario(seed=seed, sites=sites, labels=labels, deployments={}, duration=0.0)
        self.simulation = Simulation(scenario)
        self.facts = Facts(self.simulation)
        self.operator = (SiteOperator if has_shops else RandomOperator)(self.facts)
        self._incidents = Incidents(self.facts)
        self._regressions = RegressionMonitor(self.facts)
        self._features: set[str] = set()
        self._violations: list[str] = []

    def play(self) -> CombinedResult:
        with edgectl.workstation(self.simulation, self._on_accepted):
            try:
                self._play_steps()
                gaps, unexplained = self._settle()
                if not unexplained:
                    gaps, unexplained = self._resume_stalled_rollouts(gaps)
                if gaps and not unexplained:
                    self.operator.retry(gaps)
                    gaps, unexplained = self._settle()
                if not unexplained:
                    victim = self._incidents.force_failover()
                    if not gaps:
                        self._check_takeover(victim)
                    gaps, unexplained = self._settle()
                if not unexplained and self._play_stalls():
                    self._incidents.force_failover()
                    gaps, unexplained = self._settle()
            finally:
                for process in self.operator.processes:
                    process.kill()
        for gap in gaps:
            self.simulation.log("gap", "", f"{gap}: {', '.join(sorted(gap.causes)) or 'feasible'}")
        violations = (*self.operator.violations, *self._regressions.violations, *unexplained)
        violations += (*self._violations, *site_rules.find_violations(self.facts))
        return CombinedResult(
            problems=(*runner.check_safety(self.simulation), *violations),
            features=frozenset(self._features | self.operator.features | self._incidents.features),
            has_converged=not gaps,
            lines=tuple(self.simulation.trace.lines),
        )

    def _on_accepted(self, document: Document) -> None:
        self.facts.record(document)
        edgectl.current_process().documents.append(document)
        if isinstance(document, Deployment):
            self._features.update(manifests.features(document))
            running = (each for each in self.facts.runs(document.name) if each.is_running)
            if any(is_superseded(each.version, document) for each in running):
                self._features.add("superseded")

    def _play_steps(self) -> None:
        rng = self._rng
        self.simulation.run(DEPLOY_TIME)
        for name in rng.choice([["shop"], ["shop"], ["shop", "till"]]):
            self.operator.create_deployment(name)
        self._advance(8.0)
        steps = [self.operator.run_random_command] * rng.randint(2, 5)
        steps += [self._incidents.start_random_fault] * rng.randint(1, 3)
        rng.shuffle(steps)
        extra = Random(f"{self.simulation.scenario.seed} second deploy")
        if isinstance(self.operator, SiteOperator) and extra.random() < SECOND_DEPLOY_SHARE:
            steps.insert(extra.randrange(len(steps)), self.operator.deploy_twice)
        for step in steps:
            self._advance(rng.uniform(*rng.choice(PAUSES)))
            step()

    def _check_takeover(self, victim: str) -> None:
        """Require that a replica with a standby container moves before its device is back.

        One is enough, because replicas may compete for the room on a standby device.
        """
        facts = self.facts
        neighbours = (node for name, node in self.simulation.nodes.items() if name != victim)
        containers = (each for node in neighbours for each in node.containers.created.values())
        prepared = {each.slot for each in containers if each.state == "created"}
        lost = [each for each in facts.running() if each.node == victim]
        expected = [e.slot for e in lost if e.slot in prepared and self._can_move_at_once(e)]
        earlier_runs = len(self.simulation.container_runs)
        self._advance(FAILOVER_SECONDS / 2)
        recent = (e for e in self.simulation.trace.lines if e.at > facts.now - FAILOVER_SECONDS / 2)
        is_detected = any(each.kind == "dead" for each in recent)  # a past stall delays that
        self._advance(FAILOVER_SECONDS / 2)
        started = {each.slot for each in self.simulation.container_runs[earlier_runs:]}
        if is_detected and expected and started.isdisjoint(each.slot for each in lost):
            self._violations.append(f"no takeover: {expected[0]} waited for {victim}")

    def _can_move_at_once(self, run: ContainerRun) -> bool:
        workload = self.facts.workload(run)
        is_grouped = self.facts.revisions[deployment_of(run.slot), run.version].together
        has_needs = workload.needs or workload.site_needs
        return workload.failover == "available" and not (is_grouped or has_needs or workload.run)

    def _play_stalls(self) -> bool:
        """Return whether this seed has stalls."""
        rng = Random(f"{self.simulation.scenario.seed} stalls")
        in_use = [each.node for each in self.facts.running()]
        if not in_use or rng.random() >= STALL_SHARE:
            return False
        node = rng.choice(in_use)
        for _ in range(rng.randint(1, 3)):
            self._incidents.stall_link(node, rng.uniform(*faults.STALL_SECONDS))
            self._advance(rng.uniform(*faults.STALL_GAP_SECONDS))
        return True

    def _advance(self, seconds: float) -> None:
        self.simulation.run(self.facts.now + seconds)

    def _resume_stalled_rollouts(self, gaps: list[Gap]) -> tuple[list[Gap], list[str]]:
        """Report the rollouts that stall again without a fault, before a retry replaces them."""
        stalled = diagnosis.stalled_rollouts(gaps)
        if not stalled:
            return gaps, []
        for name in stalled:
            self.operator.resume_rollout(name)
        gaps, unexplained = self._settle()
        again = diagnosis.stalled_rollouts(each for each in gaps if each.subject in stalled)
        return gaps, [*unexplained, *(f"deadlock: {each}" for each in again.values())]

    def _settle(self) -> tuple[list[Gap], list[str]]:
        """Run until two checks in a row pass. Return the gaps, and the violations among them."""
        self.simulation.run(max(self.facts.now, self._incidents.ends_at) + CHECK_INTERVAL)
        rollouts = (each.rollout for each in self.facts.newest.values() if each.rollout)
        timeouts = (each.progress_deadline + STALL_REPORT_SECONDS for each in rollouts)
        deadline = self.facts.now + max([SETTLE_TIMEOUT, *timeouts])
        has_passed = False
        while True:
            self.operator.continue_rollouts()
            self._advance(CHECK_INTERVAL)
            gaps = convergence.find_gaps(self.facts)
            is_late = self.facts.now > deadline
            is_infeasible = gaps and all(each.causes for each in gaps)
            problems = diagnosis.current_problems() if is_infeasible or is_late else ()
            unexplained = list(diagnosis.find_unexplained(gaps, problems))
            is_settled = has_passed and not unexplained and not self.operator.is_waiting
            if is_settled or is_late:
                for each in problems:
                    self.simulation.log("problem", "ctl", f"{each.kind.title}: {each.summary}")
                return gaps, unexplained
            has_passed = not unexplained


def play(seed: int, site_share: float = SITE_SHARE) -> CombinedResult:
    return CombinedRun(seed, site_share).play()
