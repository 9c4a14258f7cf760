"""The records of jobs on a disk that may be full or damaged."""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from edge.errors import ConfigError, StoreError
from edge.model import MESSAGE_MAX, Run
from node.containers.replica import TriggerMessage
from node.runs.scheduler import JobScheduler
from tests.support.replicas import a_container, a_replica, a_workload, exited

WALL, SLOT = 1_800_000_000.0, "web/web.1"


@pytest.fixture
def told() -> list[str]:
    """What was told."""
    return []


@pytest.fixture
def runs(tmp_path, told) -> JobScheduler:
    """The jobs of a device that runs for a while."""
    return JobScheduler(
        folder=tmp_path / "runs",
        node="n1",
        outputs_folder=str(tmp_path / "handed"),
        wall=lambda: WALL,
        floor=lambda: WALL - 1,
        clock=lambda: 1000.0,
        emit_event=lambda kind, subject, text, **_: told.append(f"{kind} {subject} {text}"),
        wake_reconciler=lambda: None,
        record_note=lambda *_: None,
    )


def look(runs: JobScheduler, run: Run | None = None, **changes):
    """Have a job looked at that nobody started yet."""
    wanted = a_replica(workload=a_workload(run=run or Run(), **changes))
    (found,) = runs.advance([wanted], (), frozenset(), {})
    return found


def test_a_record_outlives_the_daemon(runs, tmp_path):
    """What was begun counts, whatever happened since."""
    assert look(runs).attempt.number == 1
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
    assert look(again).attempt is None
    assert again.history(SLOT).runs[-1].state == "interrupted"


def test_nothing_is_started_that_cannot_be_written_down(runs, tmp_path):
    """A full disk, or one that is read-only."""
    look(runs)
    (tmp_path / "runs" / "web+web.1").unlink()
    (tmp_path / "runs").rmdir()
    (tmp_path / "runs").write_text("no folder")
    with pytest.raises(StoreError, match="cannot write"):
        runs.mark_started(SLOT, 1)
    assert runs.history(SLOT).open_run.state == "due"


def test_a_damaged_record_is_set_aside_and_told(runs, tmp_path, told):
    """The job is not lost with it."""
    (tmp_path / "runs").mkdir()
    (tmp_path / "runs" / "web+web.1").write_bytes(b"{}")
    assert look(runs).attempt.number == 1
    assert told[0].startswith(f"damaged {SLOT} cannot use")
    assert (tmp_path / "runs" / "web+web.1.damaged").exists()


def test_a_call_needs_a_job_that_rests(runs):
    """Its name is told to whoever called."""
    with pytest.raises(ConfigError, match="not a job"):
        runs.trigger("web/other.1")
    look(runs, Run(called=True))
    assert runs.trigger(SLOT) == "web/web@2027-01-15T08:00:00Z"
    with pytest.raises(ConfigError, match="has not finished"):
        runs.trigger(SLOT)


def test_a_call_hands_a_function_its_message(runs):
    """Which counts as any other: it is run once, and kept aside if that fails."""
    hello = TriggerMessage(topic="press/7", payload=b"hello")
    look(runs, Run(called=True))
    with pytest.raises(ConfigError, match="not a function"):
        runs.trigger(SLOT, hello)
    look(runs, Run(http=8095))
    name = runs.trigger(SLOT, hello)
    assert name == "web/web@m1"
    assert runs.message_of(SLOT, name) == hello
    with pytest.raises(ConfigError, match="is no longer stored"):
        runs.message_of(SLOT, "web/web@m2")


def test_the_records_of_ended_deployments_go(runs, tmp_path):
    """And no others."""
    look(runs)
    runs.prune([])  # it still has its place here
    runs.advance([], (), frozenset(), {})
    runs.prune(["web"])
    assert list((tmp_path / "runs").iterdir())
    runs.prune(["web-shop"])
    assert not list((tmp_path / "runs").iterdir())


def test_no_folder_for_outputs_is_not_the_current_one(runs, tmp_path, monkeypatch):
    """All that is no deployment's would be removed there."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "mine").mkdir()
    replace(runs, outputs_folder="").prune([])
    assert (tmp_path / "mine").exists()


def test_messages_go_with_their_deployment_and_not_with_their_replica(runs):
    """That may come back; a deployment of the same name is another one."""
    function = Run(http=8095)
    runs.inbox(SLOT).put("", b"accepted")
    look(runs, function)
    Path(runs.outputs_folder, "web/m1/web").mkdir(parents=True)
    runs.advance([], (), frozenset(), {})
    runs.prune(["web"])
    assert look(runs, function).message.payload == b"accepted"
    runs.advance([], (), frozenset(), {})
    runs.prune([])
    assert not list(Path(runs.outputs_folder).iterdir())
    assert look(runs, function).attempt is None
    assert runs.inbox(SLOT).is_new


def test_what_runs_for_ever_is_left_as_it_is(runs, tmp_path):
    """And nothing is written for it."""
    wanted = a_replica()
    assert runs.advance([wanted], (), frozenset(), {}) == (wanted,)
    assert not (tmp_path / "runs").exists()


def finish(runs: JobScheduler, due) -> None:
    """Have what is due started, and seen to end."""
    runs.mark_started(SLOT, 1)
    ended = exited(a_container(due), 0, attempt=due.attempt, started_at=1, exited_at=2)
    for _ in range(2):
        runs.advance([due], [ended], frozenset(), {})


def test_a_message_after_a_restart_does_not_pass_for_an_older_one(runs):
    """Though the inbox was empty, and so knew no number."""
    runs.inbox(SLOT).put("", b"one")
    finish(runs, look(runs, Run(http=8095)))
    assert not runs.inbox(SLOT).first
    again = replace(runs, _inboxes={}, _records={}, clock=lambda: 2000.0)
    again.inbox(SLOT).put("", b"two")
    assert look(again, Run(http=8095)).message.payload == b"two"


def test_a_failed_message_is_found_when_its_run_is_forgotten(runs):
    """A hundred of them are kept, and twenty runs."""
    runs.inbox(SLOT).finish(runs.inbox(SLOT).put("", b"one"), is_done=False)
    assert runs.message_of(SLOT, "web/web@m1").payload == b"one"


def test_the_messages_of_another_device_are_not_ours(runs):
    """Each counts from 1, and the voters know only the number."""
    runs.inbox(SLOT).put("", b"ours")
    strict = a_workload(run=Run(http=8095), failover="strict")
    wanted = a_replica(workload=strict, note="web/web@m1#1!")
    (found,) = runs.advance([wanted], (), frozenset(), {})
    assert found.message.payload == b"ours"


def test_a_job_that_floods_its_output_is_killed_and_the_room_given_back(runs):
    """It has failed, also if it got to end with 0."""
    due = look(runs)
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
    """Have a step end that hands something on; return how to look at its run."""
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


def test_a_step_is_done_when_its_output_is_saved(runs):
    """The daemon's loop does not wait for the disk; its restart changes nothing."""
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


def test_a_step_that_ended_just_before_a_power_cut_is_interrupted(runs):
    """Podman remembers its exit code, and its files may be empty."""
    state = ended_step(runs)
    again = replace(runs, _records={}, boot="another")
    state(again)
    asyncio.run(again.outputs.save())
    assert state(again) == "interrupted"


def test_a_step_whose_output_cannot_be_saved_is_not_done(runs, told):
    """People are told why."""
    state = ended_step(runs)
    state(runs)
    Path(runs.outputs_folder).rename(f"{runs.outputs_folder}.gone")
    asyncio.run(runs.outputs.save())
    assert state(runs) == "interrupted"
    assert any(each.startswith("failed store cannot save") for each in told)


def test_a_message_that_is_too_large_is_a_failed_run_without_a_start(runs, told):
    """Nobody gets a part of it; the next one runs, as large as it may be."""
    runs.inbox(SLOT).put("t" * 5000, bytes(2 * MESSAGE_MAX))
    runs.inbox(SLOT).put("t", bytes(MESSAGE_MAX))
    again, run = replace(runs, _inboxes={}), Run(http=8095, retries=3)
    assert look(again, run).attempt is None
    assert "web/web@m1 failed: its message has more than 256 KiB" in told[0]
    later = replace(again, clock=lambda: 2000.0)
    assert look(later, run).message.payload == bytes(MESSAGE_MAX)
    with pytest.raises(ConfigError, match="again: its message has more than 256 KiB"):
        later.message_of(SLOT, "web/web@m1")
