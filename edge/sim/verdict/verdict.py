"""Run a scenario to its end, and report which invariants it violated."""

from dataclasses import dataclass

from edge.sim.kernel import Line
from edge.sim.scenario.scenario import Scenario
from edge.sim.verdict import laws
from edge.sim.world import World

FALSE = frozenset({"dead", "takeover"})
"""Event kinds that must not occur while all devices are healthy."""

PATIENCE, MORE = 3, 10.0
"""How often, and by how long, a simulation that has not settled is extended.

A lease may have been lost on a bad network, or a container may be between two runs.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """The outcome of a simulation: violations, timeline and trace digest."""

    seed: int
    digest: str
    problems: tuple[str, ...]
    lines: tuple[Line, ...]
    events: int

    @property
    def is_good(self) -> bool:
        """Return whether all invariants held."""
        return not self.problems


def play(scenario: Scenario) -> Verdict:
    """Run a scenario until it has settled, and check the invariants."""
    simulation = World(scenario).run()
    for _ in range(PATIENCE):
        if is_settled(simulation):
            break
        simulation.run(simulation.kernel.now + MORE)
    return _result(simulation, judge(simulation))


def play_quiet(scenario: Scenario) -> Verdict:
    """Run a scenario with healthy devices, and also report false failovers."""
    simulation = World(scenario).run()
    return _result(simulation, judge(simulation) + false_alarms(simulation))


def is_settled(simulation: World) -> bool:
    """Return whether every replica runs exactly once."""
    return not _unsettled(simulation)


def _unsettled(simulation: World) -> list[str]:
    problems = laws.once(simulation.record, simulation.slots, is_down=frozenset())
    problems += laws.undone(simulation.record, simulation.jobs)
    return problems + laws.apart(simulation.record, simulation.scenario.together)


def judge(simulation: World) -> list[str]:
    """Return a message for each violated invariant."""
    now = simulation.kernel.now
    problems = [str(each) for each in laws.overlaps(simulation.record, now)]
    sites = {name: each.machine.site for name, each in simulation.nodes.items()}
    problems += laws.unsigned(simulation.record, simulation.watch.signed, sites)
    problems += laws.repeated(simulation.record, simulation.watch.signed)
    problems += laws.early(simulation.record, simulation.watch.signed)
    problems += simulation.watch.broken
    return problems + _unsettled(simulation)


def false_alarms(simulation: World) -> list[str]:
    """Report healthy devices that were declared dead or taken over from."""
    return [
        f"{each.node} at {each.at:.1f} s: {each.kind} {each.slot or ''} {each.text}"
        for each in simulation.trace.lines
        if each.kind in FALSE
    ]


def _result(simulation: World, problems: list[str]) -> Verdict:
    return Verdict(
        seed=simulation.scenario.seed,
        digest=simulation.trace.digest,
        problems=tuple(problems),
        lines=tuple(simulation.trace.lines),
        events=simulation.kernel.events,
    )


def told(line: Line) -> str:
    """Format a timeline entry as one line."""
    term = f" (term {line.term})" if line.term else ""
    subject = f"{line.slot}{term} " if line.slot else ""
    return f"{line.at:9.3f} s  {line.node:<5} {line.kind:<12} {subject}{line.text}"
