"""A log is read on where the connection was lost."""

from collections.abc import Iterator

from edge.ctl.logs.lines import LogTarget
from edge.ctl.logs.log_reader import LogReader, LogUpdate
from edge.ctl.output.exits import CommandExit, ExitCode
from edge.errors import EdgeError, Unreachable
from edge.remote.bodies import DeviceLogsRequest
from node.logs import messages
from node.logs.messages import LogCaughtUp, LogChunk
from tests.support.logs import line

LOST = Unreachable("cannot reach the hub")
REFUSED = CommandExit(ExitCode.NOT_ALLOWED, "n1: beyond the scope")


class Device:
    """Sends what it was told to, call by call; an error ends a call."""

    def __init__(self, *calls: list[bytes | EdgeError]) -> None:
        self.calls = iter(calls)
        self.asked: list[DeviceLogsRequest] = []
        self.now: Iterator[bytes | EdgeError] = iter(())

    def call(self, _: LogTarget, asked: DeviceLogsRequest) -> "Device":
        self.asked.append(asked)
        self.now = iter(next(self.calls))
        return self

    def take(self) -> bytes | None:
        found = next(self.now, None)
        if isinstance(found, EdgeError):
            raise found
        return found

    def close(self) -> None:
        """Nobody is there to stop."""


def told(device: Device, *, follow: bool = True) -> list[LogUpdate]:
    """Return all that is told of a device's log."""
    news: list[LogUpdate] = []
    asked = DeviceLogsRequest(lines=5, follow=follow)
    LogReader(LogTarget("n1"), asked, device.call, news.append).run()
    return news


def sent(text: str, mark: str) -> bytes:
    """Return a message with one line, or with the part of one before a ``+``."""
    record = line(1, text)
    if text.endswith("+"):
        record = record.replace(b" F ", b" P ").replace(b"+\n", b"\n")
    return messages.encode(LogChunk(source="abc", mark=mark, packed=messages.compress(record)))


def test_a_lost_connection_loses_and_doubles_nothing():
    """Not even half of a line."""
    device = Device([sent("one", "1"), sent("tw+", "2"), LOST], [sent("o", "3")])
    news = told(device)
    assert [each.text for new in news for each in new.lines] == [b"one", b"two"]
    assert [each.after for each in device.asked] == [{}, {"abc": "2"}]
    assert "retrying" in "".join(each.remark for each in news)
    assert news[-1].is_over


def test_a_refusal_is_the_end():
    """Asking again would be refused again."""
    (end,) = told(Device([REFUSED]))
    assert (end.end, end.is_over) == (REFUSED, True)


def test_who_does_not_follow_is_told_at_once():
    """A script has the exit code."""
    (end,) = told(Device([LOST]), follow=False)
    assert end.end is LOST


def test_the_beginning_of_a_line_is_shown_at_the_end():
    """A prompt has no end, and is all there is."""
    news = told(Device([sent("name?+", "1")]), follow=False)
    assert [each.text for new in news for each in new.lines] == [b"name?"]


def test_the_clock_of_the_device_is_told():
    """With it all that there was has come."""
    news = told(Device([messages.encode(LogCaughtUp(now=9.0))]), follow=False)
    assert [each.clock for each in news] == [9.0, None]


def test_missing_lines_are_named():
    """Nobody takes a log with a hole for a whole one."""
    gap = messages.encode(LogChunk(source="abc", slot="web/web.1", has_gap=True))
    news = told(Device([gap]), follow=False)
    assert news[0].remark.startswith("web/web.1: lines are missing")
