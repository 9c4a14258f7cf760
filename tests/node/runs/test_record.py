"""The stored run history of a job."""

import msgspec

from edge.util import decoding
from node.runs.record import MAX_RUNS_KEPT, JobRecord, JobRun


def test_record_round_trips_and_rejects_damage():
    built = JobRecord(runs=(JobRun(name="a/b@r1", version=1, state="done"),), ended=1)
    assert decoding.try_decode(msgspec.json.encode(built), JobRecord) == built
    for content in (b"{", b'{"runs": [{}]}', b'{"more": 1}'):
        assert decoding.try_decode(content, JobRecord) is None


def test_only_the_newest_runs_are_kept():
    history = JobRecord()
    for number in range(MAX_RUNS_KEPT + 5):
        run = JobRun(name=f"a/b@r{number}", version=number, state="done")
        history = history.with_run(run)
    assert len(history.runs) == MAX_RUNS_KEPT
    assert history.unfinished_run is None
    assert history.with_run(JobRun(name="a/b@r99", version=99)).unfinished_run
    assert not history.find_run("a/b@r4")
    assert history.find_run("a/b@r5")
