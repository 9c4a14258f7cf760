"""A strict job's attempts across updates, rollbacks, restarts and changes of device."""

from collections import Counter
from itertools import count
from pathlib import Path

import pytest

from edge.model import Run
from node.runs.scheduler import JobScheduler
from tests.support.replicas import a_replica, a_workload

SLOT = "web/web.1"
WALL = 1_800_000_000.0
JOB = a_workload(run=Run(retries=2), failover="strict")


def count_starts(folder: Path, script: str) -> Counter[str]:
    """Give each device and revision of ``script`` one chance to start, each with a new daemon."""
    starts: Counter[str] = Counter()
    clock = count(1000.0, 1000.0)
    note = ""
    author = ""
    for node, revision in script.split():
        runs = JobScheduler(
            folder=folder / node,
            node=node,
            outputs_folder=str(folder / "outputs"),
            wall=lambda: WALL,
            floor=lambda: 0.0,
            clock=lambda: next(clock),
            emit_event=lambda *_, **__: None,
            wake_reconciler=lambda: None,
            record_note=lambda *_: None,
        )
        job = a_replica(workload=JOB, version=int(revision), note="" if node == author else note)
        for _ in range(3):
            (due,) = runs.advance([job], (), frozenset(), {})
        if due.attempt:
            note = runs.attempt_record_for_quorum(SLOT)
            author = node
            runs.mark_started(SLOT, due.version)
            starts[due.attempt.run.partition("@")[2]] += 1
    return starts


@pytest.mark.parametrize(
    "script",
    [
        pytest.param("a3 b3 b6 b6 b6 b3 a6 a6 a3", id="rollback, then failover"),
        pytest.param("a3 a3 a6 b6 c6 c6 c3 c3 c3", id="two moves, then rollback"),
    ],
)
def test_each_run_gets_exactly_its_attempts(tmp_path, script):
    assert count_starts(tmp_path, script) == {"r3": 3, "r6": 3}
