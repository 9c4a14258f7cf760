"""The job scheduler, on a disk that may be full or damaged."""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from edge.errors import ConfigError, RuntimeFailure, StoreError
from edge.model import MESSAGE_MAX, Run
from node.containers.replica import TriggerMessage
from node.runs.scheduler import JobScheduler
from tests.support.replicas import a_container, a_replica, a_workload, exited

WALL, SLOT = 1_800_000_000.0, "web/web.1"


@pytest.fixture
def events() -> list[str]:
    return []


@pytest.fixture
def runs(tmp_path, events) -> JobScheduler:
    return JobScheduler(
        folder=tmp_path / "runs",
        node="n1",
        outputs_folder=str(tmp_path / "handed"),
        wall=lambda: WALL,
        floor=lambda: WALL - 1,
        clock=lambda: 1000.0,
        emit_event=lambda kind, subject, text, **_: events.append(f"{kind} {subject} {text}"),
        wake_reconciler=lambda: None,
        record_note=lambda *_: None,
    )


def advance(runs: JobScheduler, run: Run | None = None, **changes):
    """Advance a job that has no container, and return its replica."""
    wanted = a_replica(workload=a_workload(run=run or Run(), **changes))
    (replica,) = runs.advance([wanted], (), frozenset(), {})
    return replica


def test_record_survives_a_daemon_restart(runs, tmp_path):
    assert advance(runs).attempt.number == 1
    runs.mark_started(SLOT, 1)
    again = JobScheduler(
        folder=tmp_path / "runs",
        node="n1",
        outputs_folder=str(tmp_path / "handed"),
        wall=lambda: WALL,
        floor=lambda: 0.0,
        clock=lambda: 5.0,
        emit_event=lambda *_, **__: None,
        wake_reconciler=lambda: None,
        record_note=lambda *_: None,
    )
    assert advance(again).attempt is None
    assert again.history(SLOT).runs[-1].state == "interrupted"


def test_job_does_not_start_if_its_record_cannot_be_saved(runs, tmp_path):
    advance(runs)
    (tmp_path / "runs" / "web+web.1").unlink()
    (tmp_path / "runs").rmdir()
    (tmp_path / "runs").write_text("no folder")
    with pytest.raises(StoreError, match="cannot write"):
        runs.mark_started(SLOT, 1)
    assert runs.history(SLOT).unfinished_run.state == "due"


def test_damaged_record_is_moved_aside_and_reported(runs, tmp_path, events):
    (tmp_path / "runs").mkdir()
    (tmp_path / "runs" / "web+web.1").write_bytes(b"{}")
    assert advance(runs).attempt.number == 1
    assert events[0].startswith(f"damaged {SLOT} cannot use")
    assert (tmp_path / "runs" / "web+web.1.damaged").exists()


def test_trigger_needs_an_idle_job(runs):
    with pytest.raises(ConfigError, match="not a job"):
        runs.trigger_job_run("web/other.1")
    advance(runs, Run(called=True))
    assert runs.trigger_job_run(SLOT) == "web/web@2027-01-15T08:00:00Z"
    with pytest.raises(ConfigError, match="has not finished"):
        runs.trigger_job_run(SLOT)


def test_trigger_passes_a_message_to_a_function(runs):
    hello = TriggerMessage(topic="press/7", payload=b"hello")
    advance(runs, Run(called=True))
    with pytest.raises(ConfigError, match="not a function"):
        runs.trigger_job_run(SLOT, hello)
    advance(runs, Run(http=8095))
    name = runs.trigger_job_run(SLOT, hello)
    assert name == "web/web@m1"
    assert runs.triggering_message_of_run(SLOT, name) == hello
    with pytest.raises(ConfigError, match="is no longer stored"):
        runs.triggering_message_of_run(SLOT, "web/web@m2")


def test_queue_of_a_function_that_has_left_is_reported_until_it_returns(runs):
    for payload in (b"first", b"second"):
        runs.inbox(SLOT).put("", payload)
    reports = []
    runs.report_left_messages = reports.append
    runs.advance([], (), frozenset(), {})
    advance(runs, Run(http=8095))
    assert reports == [{SLOT: 2}, {}]


def test_function_is_not_healthy_before_it_has_subscribed(runs):
    advance(runs, Run(topic="mqtt://broker/press"))
    assert not runs.states[SLOT].is_healthy
    runs.troubles[SLOT] = ""
    advance(runs, Run(topic="mqtt://broker/press"))
    assert runs.states[SLOT].is_healthy


def test_prune_removes_only_records_of_removed_deployments(runs, tmp_path):
    advance(runs)
    runs.prune([])  # it still has its place here
    runs.advance([], (), frozenset(), {})
    runs.prune(["web"])
    assert list((tmp_path / "runs").iterdir())
    runs.prune(["web-shop"])
    assert not list((tmp_path / "runs").iterdir())


def test_empty_outputs_folder_does_not_prune_the_working_directory(runs, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "mine").mkdir()
    replace(runs, outputs_folder="").prune([])
    assert (tmp_path / "mine").exists()


def test_messages_are_removed_with_the_deployment_not_the_replica(runs):
    """The replica may return, but a new deployment of the same name is unrelated."""
    function = Run(http=8095)
    runs.inbox(SLOT).put("", b"accepted")
    advance(runs, function)
    Path(runs.outputs_folder, "web/m1/web").mkdir(parents=True)
    runs.advance([], (), frozenset(), {})
    runs.prune(["web"])
    assert advance(runs, function).message.payload == b"accepted"
    runs.advance([], (), frozenset(), {})
    runs.prune([])
    assert not list(Path(runs.outputs_folder).iterdir())
    assert advance(runs, function).attempt is None
    assert runs.inbox(SLOT).is_new


def test_services_are_passed_through_unchanged(runs, tmp_path):
    wanted = a_replica()
    assert runs.advance([wanted], (), frozenset(), {}) == (wanted,)
    assert not (tmp_path / "runs").exists()


def finish(runs: JobScheduler, due) -> None:
    """Start the due attempt, and observe its successful exit."""
    runs.mark_started(SLOT, 1)
    ended = exited(a_container(due), 0, attempt=due.attempt, started_at=1, exited_at=2)
    for _ in range(2):
        runs.advance([due], [ended], frozenset(), {})


def test_message_numbers_are_not_reused_after_a_restart(runs):
    runs.inbox(SLOT).put("", b"one")
    finish(runs, advance(runs, Run(http=8095)))
    assert not runs.inbox(SLOT).first
    again = replace(runs, _inboxes={}, _records={}, clock=lambda: 2000.0)
    again.inbox(SLOT).put("", b"two")
    assert advance(again, Run(http=8095)).message.payload == b"two"


def test_failed_message_outlives_its_run(runs):
    """A hundred failed messages are kept, but only twenty runs."""
    runs.inbox(SLOT).finish(runs.inbox(SLOT).put("", b"one"), is_done=False)
    assert runs.triggering_message_of_run(SLOT, "web/web@m1").payload == b"one"


def test_another_devices_message_numbers_are_ignored(runs):
    """Each device counts from 1, and the voters know only the number."""
    runs.inbox(SLOT).put("", b"ours")
    strict = a_workload(run=Run(http=8095), failover="strict")
    wanted = a_replica(workload=strict, note="web/web@m1#1!")
    (replica,) = runs.advance([wanted], (), frozenset(), {})
    assert replica.message.payload == b"ours"


def test_oversized_output_kills_and_fails_the_job(runs):
    due = advance(runs)
    runs.mark_started(SLOT, 1)
    running = replace(a_container(due), attempt=due.attempt)
    runs.advance([due], [running], frozenset(), {})
    (folder,) = map(Path, runs.outputs.sizes)
    folder.mkdir(parents=True)
    with (folder / "dump").open("wb") as file:
        file.truncate(2**30)
    assert runs.outputs.measure()
    runs.advance([due], [running], frozenset(), {})
    assert runs.states[SLOT].is_immediate
    finish(runs, due)
    assert "exceeds 64 MiB" in runs.states[SLOT].reason
    assert not folder.exists()


def ended_step(runs: JobScheduler):
    """Finish a step that has output; return a function that gets its run's state."""
    first = a_replica(workload=a_workload(run=Run()))
    then = a_workload(name="send", needs=("web",), run=Run())
    flow = [first, a_replica("web/send.1", inputs=("web",), workload=then)]
    due, _ = runs.advance(flow, (), frozenset(), {})
    runs.mark_started(SLOT, 1)
    Path(runs.outputs_folder, "web/r1/web").mkdir(parents=True)
    Path(runs.outputs_folder, "web/r1/web/file").write_text("collected")
    ended = exited(a_container(due), 0, attempt=due.attempt, started_at=1, exited_at=2)

    def state(runs: JobScheduler) -> str:
        runs.advance(flow, [ended], frozenset(), {})
        return runs.history(SLOT).runs[-1].state

    return state


def test_step_is_done_once_its_output_is_synced(runs):
    state = ended_step(runs)
    again = replace(runs, _records={})
    assert state(again) == "running"

    async def saved() -> None:
        woken = asyncio.Event()
        async with asyncio.timeout(10), asyncio.TaskGroup() as group:
            saving = group.create_task(again.outputs.run(woken.set))
            await woken.wait()
            saving.cancel()

    asyncio.run(saved())
    assert state(again) == "done"


def test_step_that_ended_just_before_a_power_cut_is_interrupted(runs):
    """Podman remembers its exit code, and its files may be empty."""
    state = ended_step(runs)
    again = replace(runs, _records={}, boot="another")
    state(again)
    asyncio.run(again.outputs.save())
    assert state(again) == "interrupted"


def test_step_is_interrupted_if_its_output_cannot_be_synced(runs, events):
    state = ended_step(runs)
    state(runs)
    Path(runs.outputs_folder).rename(f"{runs.outputs_folder}.gone")
    asyncio.run(runs.outputs.save())
    assert state(runs) == "interrupted"
    assert any(each.startswith("failed store cannot save") for each in events)


def test_oversized_message_fails_without_a_start(runs, events):
    runs.inbox(SLOT).put("t" * 5000, bytes(2 * MESSAGE_MAX))
    runs.inbox(SLOT).put("t", bytes(MESSAGE_MAX))
    again, run = replace(runs, _inboxes={}), Run(http=8095, retries=3)
    assert advance(again, run).attempt is None
    assert "web/web@m1 failed: the message exceeds 256 KiB" in events[0]
    later = replace(again, clock=lambda: 2000.0)
    assert advance(later, run).message.payload == bytes(MESSAGE_MAX)
    with pytest.raises(ConfigError, match="again: the message exceeds 256 KiB"):
        later.triggering_message_of_run(SLOT, "web/web@m1")


@pytest.mark.parametrize("is_awaited", [True, False])
def test_response_is_kept_until_its_caller_has_it(runs, is_awaited):
    """The next message's run can begin before the HTTP trigger has read the response."""
    response = Path(runs.outputs_folder, "web/m7/web")
    response.mkdir(parents=True)
    runs.awaited_runs.update(["web/web@m7"] * is_awaited)
    runs.inbox(SLOT).put("", b"next")
    advance(runs, Run(http=8095))
    assert response.exists() == is_awaited


@pytest.mark.parametrize("has_returned", [False, True])
def test_start_is_cancelled_if_the_job_was_unassigned_meanwhile(runs, has_returned):
    job = advance(runs)
    runs.advance([], (), {SLOT}, {})
    runs.advance([job] if has_returned else [], (), {SLOT}, {})
    with pytest.raises(RuntimeFailure):
        runs.attempt_record_for_quorum(SLOT)
    with pytest.raises(RuntimeFailure):
        runs.mark_started(SLOT, 1)
    assert advance(runs).attempt.number == 1
    runs.mark_started(SLOT, 1)
    assert runs.history(SLOT).unfinished_run.attempts == 1


def test_service_that_replaces_a_starting_job_can_start(runs):
    advance(runs)
    runs.advance([a_replica()], (), {SLOT}, {})
    with pytest.raises(RuntimeFailure):
        runs.mark_started(SLOT, 1)
    runs.advance([a_replica()], (), frozenset(), {})
    runs.mark_started(SLOT, 2)
    assert runs.history(SLOT).unfinished_run.attempts == 0


def start_attempt(runs, run):
    """Start a job's first attempt; return its container, and a list of later outcomes."""
    outcomes = []
    runs.emit_event = lambda *_, **parts: outcomes.append(parts["outcome"])
    advance(runs, run)
    if run.called:
        runs.trigger_job_run(SLOT)
    job = advance(runs, run)
    runs.mark_started(SLOT, 1)
    return a_container(job, attempt=job.attempt, started_at=10), outcomes


@pytest.mark.parametrize("is_manual", [False, True])
def test_attempt_of_an_unassigned_job_is_reported_once_it_has_stopped(runs, is_manual):
    run = Run(called=is_manual, retries=1)
    container, outcomes = start_attempt(runs, run)
    runs.advance([], [container], frozenset(), {})
    runs.advance([], [exited(container, 0, exited_at=12)], {SLOT}, {})  # it obeyed SIGTERM
    assert (outcomes, runs.unassigned) == ([], set())
    for _ in range(2):
        runs.advance([], [], frozenset(), {})
    assert (outcomes, runs.unassigned) == (["interrupted"], {SLOT})
    advance(runs, run)
    assert not runs.unassigned
    assert runs.history(SLOT).runs[-1].state == ("interrupted" if is_manual else "due")


def test_attempt_that_succeeds_as_its_job_is_unassigned_counts(runs):
    container, outcomes = start_attempt(runs, Run())
    runs.advance([], [exited(container, 0, exited_at=12)], frozenset(), {})
    assert outcomes == ["done"]
    assert advance(runs).attempt is None


def test_strict_job_without_lease_or_container_is_not_reported_as_running(runs):
    start_attempt(runs, Run(called=True))
    advance(runs, Run(called=True), failover="strict")
    assert (runs.states[SLOT].state, runs.states[SLOT].is_healthy) == ("waiting", False)
