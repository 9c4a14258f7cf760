"""Lines of many containers, in the order of time."""

from edge.ctl.logs.lines import LogLine, LogTarget
from edge.ctl.logs.log_merger import BACKLOG_TIMEOUT, BILLION, REORDER_DELAY, LogMerger

ONE, TWO = LogTarget("n1"), LogTarget("n2")


def lines(node: str, *seconds: float) -> list[LogLine]:
    """Return lines of a device that say when they were written."""
    return [LogLine(at=int(at * BILLION), node=node, slot="", text=b"%g" % at) for at in seconds]


def texts(found: list[LogLine]) -> list[str]:
    """Return what lines say."""
    return [each.text.decode() for each in found]


def begun(**fields) -> LogMerger:
    """Return lines of which everybody has sent the first."""
    merging = LogMerger(started_at=0.0, awaited=set(), **fields)
    assert merging.pop_due(0.0) == []
    return merging


def test_the_first_lines_wait_for_all_devices():
    """Then they come at once."""
    merging = LogMerger(started_at=0.0, awaited={ONE, TWO})
    merging.add(lines("n1", 1, 3), 0.0)
    merging.mark_caught_up(ONE)
    assert merging.pop_due(0.1) == []
    merging.add(lines("n2", 2), 0.1)
    merging.mark_caught_up(TWO)
    assert texts(merging.pop_due(0.1)) == ["1", "2", "3"]


def test_nobody_waits_for_a_device_that_is_gone():
    """The others may say why."""
    merging = LogMerger(started_at=0.0, awaited={ONE, TWO})
    merging.add(lines("n1", 1), 0.0)
    assert texts(merging.pop_due(BACKLOG_TIMEOUT)) == ["1"]


def test_a_line_waits_a_moment_for_older_ones():
    """Those that are younger than it go on waiting."""
    merging = begun()
    merging.add(lines("n1", 5), 0.0)
    merging.add(lines("n2", 4, 6), 0.1)
    assert merging.pop_due(REORDER_DELAY - 0.01) == []
    assert texts(merging.pop_due(REORDER_DELAY)) == ["4", "5"]
    assert texts(merging.pop_due(REORDER_DELAY + 0.1)) == ["6"]


def test_lines_of_one_container_wait_for_nobody():
    """They are in order."""
    merging = begun(delay=0.0)
    merging.add(lines("n1", 5), 1.0)
    assert texts(merging.pop_due(1.0)) == ["5"]


def test_a_device_that_lives_in_1970_is_among_the_others():
    """Many boards have no clock until they hear of one."""
    merging = LogMerger(started_at=0.0, awaited=set())
    merging.add(lines("n1", 1_000_001, 1_000_003) + lines("n2", 2), 0.0)
    merging.set_clock_offset("n1", 0.4)
    merging.set_clock_offset("n2", 1_000_000.0)
    assert texts(merging.pop_due(0.0)) == ["1e+06", "2", "1e+06"]


def test_at_the_end_nothing_waits():
    """Nothing is lost."""
    merging = begun()
    merging.add(lines("n1", 2, 1), 0.0)
    assert texts(merging.pop_due(0.0, is_over=True)) == ["1", "2"]
