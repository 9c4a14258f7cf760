"""Which step of a workflow is due."""

from edge.runs.dependencies import Dependency
from node.runs.record import JobRecord, JobRun
from node.runs.workflow import Workflow

DIAMOND = {
    "b": (Dependency("a"),),
    "c": (Dependency("a"),),
    "d": (Dependency("b"), Dependency("c")),
    "alarm": (Dependency("b", "failed"),),
    "after": (Dependency("alarm"),),
}


def flow(**states: str) -> Workflow:
    """Return a workflow whose jobs are in these states, all in run ``r2``."""
    records = {
        name: JobRecord(
            runs=(
                JobRun(name=f"x/{name}@r1", version=1, state="done"),
                JobRun(name=f"x/{name}@r2", version=2, state=state),
            )
        )
        for name, state in states.items()
    }
    return Workflow(needs=DIAMOND, records=records)


def states(workflow: Workflow) -> str:
    return " ".join(workflow.state(name) for name in ("a", *DIAMOND))


def test_step_is_due_when_all_its_dependencies_are_done():
    assert states(flow(a="running")) == "open waiting waiting waiting waiting waiting"
    assert states(flow(a="done")) == "done due due waiting waiting waiting"
    assert states(flow(a="done", b="done", c="due")).split()[3] == "waiting"
    assert states(flow(a="done", b="done", c="done")).split()[3] == "due"


def test_step_with_an_unmet_outcome_is_skipped_with_its_dependants():
    succeeded = flow(a="done", b="done", c="done", d="done")
    assert states(succeeded) == "done done done done passed over passed over"
    failed = flow(a="done", b="failed", c="done")
    assert [failed.state(name) for name in ("d", "alarm")] == ["passed over", "due"]


def test_run_is_pending_until_its_last_step():
    assert flow(a="done").has_pending_steps("a")
    assert flow(a="done", b="done", c="done", d="running").has_pending_steps("a")
    assert not flow(a="done", b="done", c="done", d="done").has_pending_steps("a")
    assert not flow(a="failed").has_pending_steps("a")


def test_all_steps_wait_before_the_first_run():
    new = Workflow(needs=DIAMOND, records={})
    assert {new.state(name) for name in ("a", *DIAMOND)} == {"waiting"}
    assert not new.has_pending_steps("a")


def test_new_step_waits_for_the_next_run():
    done = JobRecord(runs=(JobRun(name="x/a@r1", version=1, state="done"),))
    flow = Workflow(needs=DIAMOND, records={"a": done}, version=2)
    assert flow.state("b") == "passed over"
    assert not flow.has_pending_steps("a")
    same = Workflow(needs=DIAMOND, records={"a": done}, version=1)
    assert same.state("b") == "due"
