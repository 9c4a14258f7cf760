"""Workflows: decides which step is due among jobs that depend on each other.

All steps of one run share the ID after the ``@`` in their run names. A step is due when
every job that it needs has finished that run with the required outcome. Otherwise it is
skipped ("passed over"), as are the steps that depend on it.
"""

from collections.abc import Mapping
from typing import Literal

from msgspec import Struct, field

from edge.runs.dependencies import Dependency
from node.runs.record import JobRecord

StepState = Literal["waiting", "due", "open", "done", "failed", "passed over"]
PENDING_STEP_STATES = frozenset({"waiting", "due", "open"})


class Workflow(Struct, frozen=True, kw_only=True):
    """The dependency graph and run histories of a deployment's jobs, keyed by workload name."""

    needs: Mapping[str, tuple[Dependency, ...]]
    """Each step's dependencies; a job without an entry starts the workflow."""
    records: Mapping[str, JobRecord]
    version: int = 0
    """The deployment's current revision."""
    counts_from: Mapping[str, int] = {}
    """The steps for which a run that began in an earlier revision counts, with the first one."""
    finished_elsewhere: frozenset[str] = frozenset()
    """The first jobs whose last run another device has finished, with all later steps."""
    _states: dict[str, StepState] = field(default_factory=dict)
    _runs: dict[str, str] = field(default_factory=dict)

    def current_run_id(self, name: str) -> str:
        """Return the ID of the workflow run that a job is in, or ""."""
        if name not in self._runs:
            self._runs[name] = ""  # stops a dependency cycle
            ids = {self.current_run_id(each.workload) for each in self.needs.get(name, ())}
            runs = self.records.get(name, JobRecord()).runs
            if name not in self.needs:
                ids = {parse_workflow_run_id(runs[-1].name)} if runs else {""}
            self._runs[name] = ids.pop() if len(ids) == 1 else ""
        return self._runs[name]

    def state(self, name: str) -> StepState:
        """Return a job's state in the current workflow run."""
        if name not in self._states:
            self._states[name] = "waiting"  # stops a dependency cycle
            self._states[name] = self._state(name)
        return self._states[name]

    def has_pending_steps(self, name: str) -> bool:
        """Return whether any step after a job is still pending or running."""
        seen = {name}
        left = [name]
        while left:
            before = left.pop()
            for other, needs in self.needs.items():
                follows = any(each.workload == before for each in needs)
                if other in seen or not follows:
                    continue
                if self.current_run_id(other) and self.state(other) in PENDING_STEP_STATES:
                    return True
                seen.add(other)
                left.append(other)
        return False

    def first_job_in_chain(self, name: str) -> str:
        """Return the first job of the workflow (dependency chain) that the named job belongs to."""
        seen: set[str] = set()
        while name in self.needs and name not in seen:
            seen.add(name)
            name = self.needs[name][0].workload
        return name

    def _state(self, name: str) -> StepState:
        run = self.current_run_id(name)
        runs = self.records.get(name, JobRecord()).runs
        past = next((e for e in runs if run and parse_workflow_run_id(e.name) == run), None)
        if past is not None:
            if past.is_running_or_due:
                return "open"
            return "done" if past.state == "done" else "failed"
        before = [(self.state(each.workload), each.outcome) for each in self.needs.get(name, ())]
        if not (run and before) or any(state in PENDING_STEP_STATES for state, _ in before):
            return "waiting"
        is_wanted = all(state == outcome for state, outcome in before)
        is_late = not runs and self.began_in(name) < self.counts_from.get(name, self.version)
        is_finished = self.first_job_in_chain(name) in self.finished_elsewhere
        return "due" if is_wanted and not (is_late or is_finished) else "passed over"

    def began_in(self, name: str) -> int:
        """Return the deployment revision in which a job's current workflow run began."""
        run = self.current_run_id(name)
        first = self.records.get(self.first_job_in_chain(name), JobRecord())
        revisions = (e.version for e in first.runs if parse_workflow_run_id(e.name) == run)
        return next(revisions, self.version)


def parse_workflow_run_id(name: str) -> str:
    """Return the workflow run ID in a run's name: the part after the ``@``."""
    return name.partition("@")[2]
