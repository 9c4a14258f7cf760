"""The history of job runs, built from events."""

from edge.api.hub import Event
from edge.runs import history


def event(number: int, run: str, outcome: str, **changes) -> Event:
    """Return a device's event about a run."""
    parts = {"node": "n1", "attempt": 1, "text": f"{run} {outcome}"} | changes
    return Event(
        id=number,
        at=float(number),
        kind="run",
        subject="n1 night/backup.1",
        slot="night/backup.1",
        run=run,
        outcome=outcome,
        **parts,
    )


def test_a_run_shows_its_latest_event():
    rows = history.job_runs_from_events(
        [
            event(1, "night/backup@1", "again", code=3),
            event(2, "night/backup@2", "failed", code=4),
            event(3, "night/backup@1", "done", attempt=2),
            event(4, "night/backup@1", "done", node="n2"),
        ]
    )
    summary = [(each.run, each.node, each.outcome, each.attempts) for each in rows]
    assert summary == [
        ("night/backup@2", "n1", "failed", 1),
        ("night/backup@1", "n1", "done", 2),
        ("night/backup@1", "n2", "done", 1),
    ]
    assert [each.has_failed for each in rows] == [True, False, False]


def test_each_missed_run_gets_its_own_row():
    other = Event(id=3, at=3.0, kind="action", subject="n1", text="x")
    rows = history.job_runs_from_events([event(1, "", "missed"), event(2, "", "missed"), other])
    assert [each.run for each in rows] == ["night/backup.1", "night/backup.1"]
