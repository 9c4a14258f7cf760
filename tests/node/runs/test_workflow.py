"""Steps of one run, and whose turn it is."""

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


def states(found: Workflow) -> str:
    """Return the states of all, in order."""
    return " ".join(found.state(name) for name in ("a", *DIAMOND))


def test_a_step_follows_when_all_it_waits_for_is_done():
    """And not sooner."""
    assert states(flow(a="running")) == "open waiting waiting waiting waiting waiting"
    assert states(flow(a="done")) == "done due due waiting waiting waiting"
    assert states(flow(a="done", b="done", c="due")).split()[3] == "waiting"
    assert states(flow(a="done", b="done", c="done")).split()[3] == "due"


def test_what_nobody_needs_now_is_passed_over():
    """And so is what waits for that."""
    well = flow(a="done", b="done", c="done", d="done")
    assert states(well) == "done done done done passed over passed over"
    ill = flow(a="done", b="failed", c="done")
    assert [ill.state(name) for name in ("d", "alarm")] == ["passed over", "due"]


def test_a_run_goes_on_until_its_last_step():
    """The next one waits for that."""
    assert flow(a="done").has_pending_steps("a")
    assert flow(a="done", b="done", c="done", d="running").has_pending_steps("a")
    assert not flow(a="done", b="done", c="done", d="done").has_pending_steps("a")
    assert not flow(a="failed").has_pending_steps("a")


def test_nothing_has_begun_before_the_first_run():
    """And nobody waits for it."""
    new = Workflow(needs=DIAMOND, records={})
    assert {new.state(name) for name in ("a", *DIAMOND)} == {"waiting"}
    assert not new.has_pending_steps("a")


def test_a_step_that_is_new_waits_for_the_next_run():
    """The last one was over before it was signed."""
    done = JobRecord(runs=(JobRun(name="x/a@r1", version=1, state="done"),))
    flow = Workflow(needs=DIAMOND, records={"a": done}, version=2)
    assert flow.state("b") == "passed over"
    assert not flow.has_pending_steps("a")
    same = Workflow(needs=DIAMOND, records={"a": done}, version=1)
    assert same.state("b") == "due"
