"""Jobs and workflows under power cuts. Needs root.

A process repeats a workflow, with its records on an ext4 whose power is cut. Its starts and
completions are logged outside that disk. After each cut, a second device resumes from the disk.
Only the daemon syncs the steps' output files.
"""

import asyncio
import os
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

import msgspec
import pytest

from edge.model import Run
from edge.names import Slot
from node.containers.actions import Create, Start
from node.containers.config import run_files, run_mounts
from node.containers.replica import Replica
from node.device import checksum
from node.reconcile import outcome
from node.runs import record
from tests.support import power_loss, seeds
from tests.support.job_device import JobDevice
from tests.support.power_loss import Machine, pause_process
from tests.support.replicas import a_replica, a_workload, exited

machine = power_loss.machine
__all__ = ["machine"]
RETRIES = 1
STEPS = {"collect": (), "send": ("collect",), "mail": ("send",)}
LONGEST_LIFE = 0.05  # seconds between two cuts: some tens of turns
LATER = 100.0  # seconds: longer than any pause between two attempts
FILES = ("file", "folder/file")
LIFE = "import sys; from tests.integration.test_runs_power import live; live(sys.argv)"


def flow(version: int) -> list[Replica]:
    """Return the steps of one version."""
    return [
        a_replica(
            f"web/{name}.1",
            version=version,
            inputs=needs,
            workload=a_workload(name=name, needs=needs, run=Run(retries=RETRIES)),
        )
        for name, needs in STEPS.items()
    ]


def made(handed: str, run: str) -> dict[Path, str]:
    """Return the files that a step of a run hands on, and what is in them."""
    step = run.partition("/")[2].partition("@")[0]
    folder = Path(run_mounts.workflow_run_folder(handed, "web", run), step)
    return {folder / name: f"{name} of {run}\n" * 300 for name in FILES}


def check(handed: str, run: str) -> None:
    """Raise unless all is there that a step handed on."""
    for path, text in made(handed, run).items():
        assert path.read_text() == text, f"{path} is not what was written"


class RandomJobDevice(JobDevice):
    """A device whose jobs exit at random; ``note`` logs its progress."""

    def __init__(self, folder: Path, rng: Random, note) -> None:
        super().__init__(folder)
        self.rng, self.note = rng, note

    def program(self, run: str) -> None:
        """Do what a step does: read what came in, and hand something on."""
        step, _, shared = run.removeprefix("web/").partition("@")
        for before in STEPS[step]:
            check(self.runs.outputs_folder, f"web/{before}@{shared}")
        for path, text in made(self.runs.outputs_folder, run).items():
            path.parent.mkdir(exist_ok=True)
            path.write_text(text)

    def advance(self, version: int) -> bool:
        """Look and act once; return whether the version is over."""
        plan = self.look(*flow(version))
        for chain in plan.chains:
            for action in chain.actions:
                if isinstance(action, Create):
                    run_files.prepare_job_folders(self.runs.outputs_folder, action.replica)
                if isinstance(action, Start):
                    self.runs.mark_started(action.slot, action.version)
                    run = self.runs.history(Slot(action.slot)).runs[-1]
                    self.note(f"started {run.name}")
                    self.program(run.name)
                self.model.perform(action)
            self.history = outcome.record_actions_succeeded(self.history, chain, self.now)
        asyncio.run(self.runs.outputs.save())
        for each in list(self.model.containers.values()):
            if each.is_running and self.rng.random() < 0.5:
                code = self.rng.choice((0, 0, 0, 1))
                self.model.add(exited(each, code, exited_at=each.started_at + 1))
        for name in STEPS:
            runs = self.runs.history(Slot(f"web/{name}.1")).runs
            if runs and runs[-1].state == "done":
                self.note(f"done {runs[-1].name}")
        self.now += LATER
        last = self.runs.history(Slot("web/collect.1")).runs
        return bool(last) and not any(
            each.state in {"running", "starting", "waiting", "backing-off", "pulling"}
            for each in plan.statuses
        )


def live(arguments: list[str]) -> None:
    """Run version after version until killed: in a process of its own."""
    _, folder, notes, seed = arguments
    descriptor = os.open(notes, os.O_WRONLY | os.O_APPEND)
    last: list[str] = []

    def note(text: str) -> None:
        if text not in last[-9:]:
            last.append(text)
            os.write(descriptor, f"{text}\n".encode())

    device, version = RandomJobDevice(Path(folder), Random(seed), note), 1
    while True:
        note(f"version {version}")
        version += device.advance(version)


@contextmanager
def living(machine: Machine, notes: Path, seed: int) -> Iterator[subprocess.Popen]:
    """Have such a device, its records on the disk of a machine."""
    notes.touch()
    words = [sys.executable, "-c", LIFE, str(machine.disk), str(notes), str(seed)]
    process = subprocess.Popen(words, cwd=Path(__file__).parents[2])
    try:
        while not notes.stat().st_size:
            assert process.poll() is None, "the device failed"
            time.sleep(0.01)
        yield process
    finally:
        process.kill()
        process.wait()


def cut_often(machine: Machine, folder: Path, cuts: int) -> int:
    """Cut the power so many times; return how often work was in the middle."""
    seed = seeds.seed()
    print(f"seed {seed}")
    rng, notes, broken, outputs = Random(seed), folder / "notes", 0, 0
    with living(machine, notes, seed) as process:
        for _ in range(cuts):
            time.sleep(rng.uniform(0, LONGEST_LIFE))
            assert process.poll() is None, "the device failed"
            pause_process(process)
            lines = notes.read_text().splitlines()
            with machine.booted() as disk:
                outputs += read_all(disk)
                broken += resume_after_cut(disk, lines, rng)
            process.send_signal(signal.SIGCONT)
    print(f"{cuts} cuts, {broken} in the middle of work, {outputs} outputs read")
    assert outputs
    return broken


def read_all(disk: Path) -> int:
    """Read each record, and the outputs that steps may still need; count these."""
    last: dict[str, record.JobRun] = {}
    for name in STEPS:
        content = checksum.read_and_verify(
            disk / f"web+{name}.1", at_most=record.MAX_JOB_RECORD_BYTES
        )
        assert content or not (disk / f"web+{name}.1").exists()
        if content and (runs := msgspec.json.decode(content, type=record.JobRecord).runs):
            last[name] = runs[-1]
    assert not list(disk.glob("*.damaged"))
    needed = {each for before in STEPS.values() for each in before}
    done = [e for name, e in last.items() if name in needed and e.state == "done"]
    for each in done:
        check(str(disk / "handed"), each.name)
    return len(done)


def resume_after_cut(disk: Path, lines: list[str], rng: Random) -> bool:
    """Live on after a cut; return whether something was interrupted by it."""
    before = [line.partition(" ") for line in lines]
    starts = Counter(name for kind, _, name in before if kind == "started")
    done = {name for kind, _, name in before if kind == "done"}
    version = next(int(name) for kind, _, name in reversed(before) if kind == "version")
    again: list[str] = []
    device = RandomJobDevice(disk, rng, again.append)
    device.runs.boot = "the next"
    device.now += 10 * LATER
    for _ in range(40):
        if device.advance(version):
            break
    else:
        raise AssertionError("it does not come to an end")
    more = [each.partition(" ")[2] for each in again if each.startswith("started ")]
    assert not done & {*more}, "what was done is repeated"
    starts.update(more)
    assert max(starts.values()) <= RETRIES + 1, starts.most_common(3)
    return bool(more)


def test_power_cuts_never_repeat_finished_steps_or_exceed_retries(machine, tmp_path):
    """Records and outputs also stay readable."""
    assert cut_often(machine, tmp_path, 30)


@pytest.mark.long
def test_jobs_survive_two_hundred_power_cuts(machine, tmp_path):
    assert cut_often(machine, tmp_path, 200)
