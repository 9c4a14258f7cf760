"""What is on disk of the runs of a job."""

import pytest

from edge.errors import WireError
from node.runs import record
from node.runs.record import MAX_RUNS, JobRecord, JobRun


def test_a_record_is_read_back():
    """As it was written; anything else is damage."""
    made = JobRecord(runs=(JobRun(name="a/b@r1", version=1, state="done"),), ended=1)
    assert record.decode(record.encode(made)) == made
    for content in (b"{", b'{"runs": [{}]}', b'{"more": 1}'):
        with pytest.raises(WireError, match="cannot read the runs"):
            record.decode(content)


def test_the_last_runs_are_kept():
    """The newest is the only one that may be open."""
    known = JobRecord()
    for number in range(MAX_RUNS + 5):
        run = JobRun(name=f"a/b@r{number}", version=number, state="done")
        known = known.with_run(run)
    assert len(known.runs) == MAX_RUNS
    assert known.open_run is None
    assert known.with_run(JobRun(name="a/b@r99", version=99)).open_run
    assert not known.has_run("a/b@r4")
    assert known.has_run("a/b@r5")
