"""Run a scenario to its end, and report which invariants it violated."""

from dataclasses import dataclass

from edge.tools.sim import promotions
from edge.tools.sim.event_loop import TraceEntry
from edge.tools.sim.results import invariants
from edge.tools.sim.scenario.scenario import Scenario
from edge.tools.sim.simulation import Simulation

FALSE_FAILOVER_EVENT_KINDS = frozenset({"dead", "takeover"})
"""Event kinds that must not occur while all devices are healthy."""
EXCUSED_STALLS = 2
"""The stalls that may cause them nevertheless, before the devices have learned to wait."""
STALL_AFTERMATH = 3.0
"""Seconds after a stall in which its neighbours may not have heard the device yet."""

MAX_SETTLE_EXTENSIONS, SETTLE_EXTENSION_SECONDS = 3, 10.0
"""How often, and by how long, a simulation that has not settled is extended.

A lease may have been lost on a bad network, or a container may be between two runs.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class SimResult:
    """The outcome of a simulation: violations, timeline and trace digest."""

    seed: int
    digest: str
    problems: tuple[str, ...]
    lines: tuple[TraceEntry, ...]
    events: int

    @property
    def passed(self) -> bool:
        """Return whether all invariants held."""
        return not self.problems


def run_scenario(scenario: Scenario) -> SimResult:
    """Run a scenario until it has settled, and check the invariants."""
    simulation = Simulation(scenario).run()
    for _ in range(MAX_SETTLE_EXTENSIONS):
        if not _unsettled(simulation):
            break
        simulation.run(simulation.kernel.now + SETTLE_EXTENSION_SECONDS)
    return _result(simulation, check_invariants(simulation))


def run_healthy_scenario(scenario: Scenario) -> SimResult:
    """Run a scenario with healthy devices, and also report false failovers."""
    simulation = Simulation(scenario).run()
    return _result(simulation, check_invariants(simulation) + find_false_failovers(simulation))


def _unsettled(simulation: Simulation) -> list[str]:
    """Report what has not converged yet: replica counts, co-location and unstarted jobs."""
    blocked = _replicas_awaiting_operator(simulation)
    runs = [each for each in simulation.container_runs if each.slot not in blocked]
    replicas = [each for each in simulation.movable_replica_ids if each not in blocked]
    together = [name for name, each in simulation.operator.manifests.items() if each.together]
    problems = invariants.find_wrong_replica_counts(runs, replicas, is_down=frozenset())
    problems += invariants.find_unstarted_jobs(runs, simulation.jobs)
    return problems + invariants.find_colocation_violations(runs, together)


def _replicas_awaiting_operator(simulation: Simulation) -> set[str]:
    """Return the replicas that are down with a `promote` command, or on corrupt data."""
    blocked = set(promotions.printed_commands(simulation.hub))
    for slot, run in {each.slot: each for each in simulation.container_runs}.items():
        mounted = simulation.nodes[run.node].mounted_volumes(run)
        if any(each.files.is_corrupt for each in mounted.values()):
            blocked.add(slot)
    return blocked - {each.slot for each in simulation.container_runs if each.is_running}


def check_invariants(simulation: Simulation) -> list[str]:
    """Return a message for each violated invariant."""
    return check_safety(simulation) + _unsettled(simulation)


def check_safety(simulation: Simulation) -> list[str]:
    """Return the violations of the invariants that hold even before the fleet has settled."""
    runs = simulation.container_runs
    signed = invariants.with_highest_counts(simulation.monitor.signed, simulation.monitor.counts)
    sites = {name: node.spec.site for name, node in simulation.nodes.items()}
    problems = [str(each) for each in invariants.find_split_brain(runs, simulation.kernel.now)]
    problems += invariants.find_split_groups(runs, signed, simulation.kernel.now)
    problems += invariants.find_unauthorised_runs(runs, signed, sites)
    problems += invariants.find_repeated_jobs(runs, signed)
    problems += invariants.find_jobs_run_out_of_order(runs, signed)
    problems += simulation.monitor.violations
    simulation.oracle.audit("a device", "an earlier change")
    problems += simulation.oracle.violations
    return problems


def find_false_failovers(simulation: Simulation) -> list[str]:
    """Report healthy devices that were declared dead, or whose replicas failed over."""
    events = [each for each in simulation.trace.lines if each.kind in FALSE_FAILOVER_EVENT_KINDS]
    by_stall = (
        [each for each in events if fault.at <= each.at <= fault.until + STALL_AFTERMATH]
        for fault in simulation.scenario.faults
        if fault.kind == "stall" and fault.until is not None
    )
    harmful = [caused for caused in by_stall if caused]
    excused = [event for caused in harmful[:EXCUSED_STALLS] for event in caused]
    return [
        f"{each.node} at {each.at:.1f} s: {each.kind} {each.slot or ''} {each.text}"
        for each in events
        if each not in excused
    ]


def _result(simulation: Simulation, problems: list[str]) -> SimResult:
    return SimResult(
        seed=simulation.scenario.seed,
        digest=simulation.trace.digest,
        problems=tuple(problems),
        lines=tuple(simulation.trace.lines),
        events=simulation.kernel.events,
    )


def format_trace_entry(line: TraceEntry) -> str:
    """Format a timeline entry as one line."""
    term = f" (term {line.term})" if line.term else ""
    subject = f"{line.slot}{term} " if line.slot else ""
    return f"{line.at:9.3f} s  {line.node:<5} {line.kind:<12} {subject}{line.text}"
