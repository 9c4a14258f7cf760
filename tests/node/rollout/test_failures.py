"""The bounded history of failed revisions."""

from hypothesis import given
from hypothesis import strategies as st

from edge.model import Failure, SealedText
from node.rollout import failures
from node.rollout.failures import FailureHistory, FailureLog

BOX = SealedText(box="box", keys={})
sequences = st.lists(st.tuples(st.integers(1, 6), st.integers(1, 9), st.booleans()), max_size=60)


def history_after(failed) -> FailureHistory:
    """Return the history after these slots and revisions failed in order."""
    history = FailureHistory(bad={}, lines={})
    for at, (slot, version, has_log) in enumerate(failed):
        failure = Failure(slot=f"web/web.{slot}", deployment="web", version=version, at=float(at))
        words = FailureLog(plain="boom", sealed=BOX) if has_log else failures.EMPTY_LOG
        history = failures.add_failure(history.bad, history.lines, failure, words)
    return history


@given(sequences)
def test_history_is_bounded_and_logs_match_failures(failed):
    history = history_after(failed)
    versions = [each.slot for each in history.bad.values()]
    assert all(versions.count(slot) <= failures.MAX_FAILURES_PER_REPLICA for slot in versions)
    assert len(history.lines) <= failures.MAX_FAILURES_WITH_LOGS
    sealed = {name for name, each in history.bad.items() if each.sealed_log}
    assert sealed == history.lines.keys()


@given(sequences)
def test_logs_are_dropped_with_their_failure(failed):
    history = history_after(failed)
    rest = dict(list(history.bad.items())[::2])
    assert (
        failures.newest_failure_logs(rest, history.lines).keys()
        == rest.keys() & history.lines.keys()
    )


def test_report_has_the_newest_failures_sorted_by_slot():
    bad = [
        Failure(slot=f"web/web.{n}", deployment="web", version=1, at=float(n))
        for n in range(1, failures.MAX_REPORTED_FAILURES + 3)
    ]
    reported = failures.failures_to_report(bad)
    assert len(reported) == failures.MAX_REPORTED_FAILURES
    assert {each.at for each in bad} - {each.at for each in reported} == {1.0, 2.0}
    assert list(reported) == sorted(reported, key=lambda each: each.slot)


def test_long_reason_is_truncated():
    failure = Failure(slot="web/web.1", deployment="web", version=2, reason="x" * 999)
    (retained,) = failures.add_failure({}, {}, failure, failures.EMPTY_LOG).bad.values()
    assert retained.reason == "x" * failures.MAX_REASON_LENGTH


def test_last_lines_are_bounded_and_sanitised():
    log = b"\n".join(b"line %d" % number for number in range(100)) + b"\n\x1b[2Jend\xff"
    lines = failures.sanitized_log_tail(log).splitlines()
    assert len(lines) == failures.MAX_LOG_LINES
    assert lines[-1] == "end\N{REPLACEMENT CHARACTER}"
    assert len(failures.sanitized_log_tail("ä".encode() * 9_000).encode()) <= failures.MAX_LOG_BYTES
