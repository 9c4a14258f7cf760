"""Text stays, whatever would act on a terminal goes."""

from hypothesis import given
from hypothesis import strategies as st

from edge.ctl.remote.console import ALLOWED_CONTROLS, OutputSanitizer


def test_lines_and_letters_stay():
    """What a program prints for people is for people."""
    text = "día 1\n\tnaïve – ok\n".encode()
    assert OutputSanitizer().clean(text) == text


def test_orders_to_a_terminal_go():
    """A title, a colour, an emptied screen."""
    said = OutputSanitizer().clean(b"\x1b]0;me\x07\x1b[31mred\r\n\x9b2J")
    assert b"\x1b" not in said
    assert b"red\n" in said


@given(st.text(), st.integers(0, 99))
def test_a_character_may_be_cut(text, at):
    """Pieces end anywhere."""
    content = text.encode()
    whole, parts = OutputSanitizer(), OutputSanitizer()
    if "\r\n" in text:
        return
    found = parts.clean(content[:at]) + parts.clean(content[at:]) + parts.flush()
    assert found == whole.clean(content) + whole.flush()


@given(st.binary())
def test_nothing_that_acts_is_left(content):
    """Whatever a stranger thinks of."""
    cleaner = OutputSanitizer()
    shown = (cleaner.clean(content) + cleaner.flush()).decode()
    assert all(each.isprintable() or each in ALLOWED_CONTROLS for each in shown)
