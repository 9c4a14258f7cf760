"""A line as people and programs get it."""

from edge.ctl.logs import formatting
from edge.ctl.logs.formatting import LogFormatter
from edge.ctl.logs.lines import LogLine

AT = 1767322985_123456789


def line(text: bytes = b"ready", **fields) -> LogLine:
    """Return a line of a replica."""
    return LogLine(**{"at": AT, "node": "n1", "slot": "web/web.1", "text": text, **fields})


def test_a_line_alone_is_what_was_written():
    """As it would be in a file."""
    assert LogFormatter().format_line(line()) == "ready\n"


def test_names_and_times_stand_in_front():
    """Under each other, once the longest name is known."""
    look = LogFormatter(has_names=True, has_times=True)
    own = look.format_line(line(slot="", node="a-long-name"))
    assert own == "edge-node a-long-name | 2026-01-02T03:03:05.123Z ready\n"
    assert look.format_line(line()).index(" | ") == own.index(" | ")


def test_each_name_keeps_its_colour():
    """From one command to the next."""
    shown = {LogFormatter(has_names=True, has_colours=True).format_line(line()) for _ in range(2)}
    assert len(shown) == 1
    assert shown.pop().startswith("\x1b[")


def test_no_word_of_a_program_acts_on_a_terminal():
    """Colours of its own are left out; bytes that are no text are marked."""
    look = LogFormatter(has_names=True, has_colours=True)
    plain = look.format_line(line(b"x"))
    for text in (b"\x1b[2J\x1b]0;t\x07x", b"\x1b[31mx\x1b[0m", b"x\r"):
        assert look.format_line(line(text)) == plain
    assert LogFormatter().format_line(line(b"\xff\x00<b>")) == "��<b>\n"


def test_programs_get_the_text_as_it_was_written():
    """JSON has a spelling for everything."""
    found = formatting.line_data(line(b"\x1b[31mx", is_error=True))
    assert found == {
        "at": AT / 1e9,
        "node": "n1",
        "deployment": "web",
        "workload": "web",
        "replica": "web.1",
        "stream": "stderr",
        "text": "\x1b[31mx",
    }
