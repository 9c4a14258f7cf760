"""Draws holds and stops between the steps of a seed, and ends them once the fleet has settled."""

from collections.abc import Callable
from random import Random

from edge.documents import Deployment
from tests.sim.combined.facts import Facts, is_bad
from tests.sim.combined.operator import TIMEOUT, Operator
from tests.sim.combined.script import Command, Wait
lazy from tests.sim.combined.scenario import CombinedRun

FIRST_SEED = 8_100_000
"""Earlier seeds draw no holds or stops, so that their recorded results stay reproducible."""
SEED_SHARE = 0.5
STEP_SHARE = 0.5
"""The chance, in those seeds, that a step is preceded by a command for one site."""


class ExceptionOperator:
    """It has its own random stream, so the other draws of a seed do not depend on its rules."""

    def __init__(self, run: CombinedRun) -> None:
        self._run = run
        self._facts = run.facts
        self._rng = Random(f"{run.script.seed} holds and stops")
        self._is_active = run.script.seed >= FIRST_SEED and self._rng.random() < SEED_SHARE

    def maybe_run_command(self) -> None:
        rng = self._rng
        if not self._is_active or rng.random() >= STEP_SHARE:
            return
        newest = [e for e in self._facts.newest.values() if any(w.every for w in e.workloads)]
        if not newest:
            return
        revision = rng.choice(newest)
        site = rng.choice(list(self._run.script.sites))
        feature, line = rng.choice([self._stop_or_start, self._hold_or_release])(revision, site)
        if not line:
            return
        self._run.perform(_command(line, site))
        if self._run.operator.processes[-1].documents:
            self._run.features.add(feature)
        self._run.perform(Wait(at=round(self._facts.now + rng.choice([0.2, 3.0, 15.0]), 3)))

    def _stop_or_start(self, revision: Deployment, site: str) -> tuple[str, str]:
        name = revision.name
        target = self._rng.choice(
            [name, name, f"{name}/{self._rng.choice(revision.workloads).name}"]
        )
        if (name, site) in {(e.stop.name, e.stop.site) for e in self._facts.stops.current()}:
            return "site-start", f"start {target}"
        return "site-stop", f"stop {target}"

    def _hold_or_release(self, revision: Deployment, site: str) -> tuple[str, str]:
        """Never hold a faulty program: the oracle finds causes in the newest revision."""
        line = f"rollout hold {revision.name}"
        if site in self._facts.holds.current(revision.name):
            return "hold-off", f"{line} --off"
        history = self._facts.history(revision.name)
        working = [each for each in history if not any(map(is_bad, each.workloads))]
        if working == history and self._rng.random() < 0.7:
            return "hold", line
        return "hold", f"{line} --to {self._rng.choice(working).version}" if working else ""


def _command(line: str, site: str) -> Command:
    return Command(line=f"{line} --site {site} --yes {TIMEOUT}")


def end_exceptions(facts: Facts, operator: Operator, settle: Callable[[], None]) -> None:
    """Start every stopped site and end every hold, one at a time, so that they must catch up."""
    at_sites = (each for each in facts.stops.current() if each.stop.site)
    for period in [each for each in at_sites if each.stop.name in facts.newest]:
        operator.execute(_command(f"start {period.stop.name}", period.stop.site))
        settle()
    for name in list(facts.newest):
        for site in facts.holds.current(name):
            operator.execute(_command(f"rollout hold {name} --off", site))
            settle()
