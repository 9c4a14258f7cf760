"""What others wrote: read as it was saved, and acting on no terminal and no systemd."""

import tomllib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import text_utils
from edge.ctl.output import tables


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_text_is_read_as_it_was_saved(encoding):
    """Editors of Windows put a mark first, and its shell writes two bytes a letter."""
    assert text_utils.decode_text("café\r\n".encode(encoding)) == "café\r\n"


@pytest.mark.parametrize("content", ["a\ncafé".encode("latin-1"), "a\nb".encode("utf-16")[:-1]])
def test_what_is_no_text_is_named_with_its_line(content):
    """Nothing is guessed: one old code page looks like another."""
    with pytest.raises(ValueError, match=r"not UTF-8 text in line 2; save it as UTF-8"):
        text_utils.decode_text(content)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("a = 1\nname = “web”", "'“' (U+201C) only looks right"),
        ("a = 1\nname\xa0= 'web'", r"'\xa0' (U+00A0) only looks right"),
        ("a = 1\nname = 'web'\u200b", r"'\u200b' (U+200B) only looks right"),
        ("```toml\nname = 'web'\n```", "remove the backticks of the code block"),
        ("a = {\n  b = 1,\n}", "write an inline table on one line"),
        ("a = { b = 1, }", "without a trailing comma"),
        ("a = 1\nname = web", "(at line 2, column 8)"),
        ("a = [", "Invalid value (at end of document)"),
    ],
)
def test_what_was_copied_along_is_named(text, said):
    """Web pages and letters have blanks and quotes of their own, which nobody sees."""
    with pytest.raises(ValueError, match="at ") as caught:
        tomllib.loads(text)
    assert said in text_utils.explain_toml_error(text, caught.value)


@pytest.mark.parametrize(
    "text", ["\x1b[2Jall is well", "a\rb", "\x9b31m", "x\u202egnp.exe", "a\u2028b", "\x00"]
)
def test_what_moves_the_cursor_or_turns_text_is_replaced(text):
    """A device's reason is shown, it does not act."""
    found = text_utils.replace_unprintable(text)
    assert len(found) == len(text)
    assert text_utils.REPLACEMENT_CHARACTER in found
    assert found.isprintable()


def test_other_languages_are_plain_text():
    """Only what acts is replaced."""
    assert text_utils.replace_unprintable("Zürich 東京 → ✓") == "Zürich 東京 → ✓"


def test_a_cell_has_one_line():
    """A new line in a reason would look like another row."""
    text = tables.format_table(("A", "B"), [("x\nn9  ready", "y")])
    assert len(text.splitlines()) == 2


@pytest.mark.parametrize(
    "text", ["a\x1b[2Jb", "a\nb", "a\r\nb", "a\u2028b", "a\u202eb", "a\x9bb", "a\0b"]
)
def test_what_acts_is_a_blank(text):
    """Cursor, colour, direction, line ends."""
    assert text_utils.one_line(text).startswith("a ")


def test_rows_of_blanks_do_not_make_a_line():
    """Eighty of them would, on a terminal."""
    assert text_utils.one_line("closed" + " " * 80 + "device d-1") == "closed device d-1"


def test_other_languages_stay_in_a_line():
    """Only what acts is replaced."""
    assert text_utils.one_line("Zürich 東京 → ✓") == "Zürich 東京 → ✓"


@given(st.text(max_size=2000))
def test_there_is_one_line_and_it_ends(text):
    """Whatever a stranger sends, and however often it is passed on."""
    found = text_utils.one_line(text, 100)
    assert len(found) <= 100
    assert found == "" or found.isprintable()
    assert len(found.splitlines()) <= 1
    assert text_utils.one_line(found, 100) == found


def test_a_list_names_a_few_and_counts_the_rest():
    """A sentence, not a page; "and 1 more" would be as long as its name."""
    assert text_utils.join_some(["a", "b"]) == "a, b"
    assert text_utils.join_some("abcd") == "a, b, c, d"
    assert text_utils.join_some("abcde") == "a, b, c and 2 more"
    assert text_utils.join_some("abcde", separator="; ") == "a; b; c; and 2 more"


def test_one_thing_is_not_many():
    """`1 devices` makes people doubt the rest."""
    said = [text_utils.pluralise(count, "device") for count in (0, 1, 2)]
    assert said == ["0 devices", "1 device", "2 devices"]


@pytest.mark.parametrize(
    "text",
    [
        "\x1b[1;32mINFO\x1b[0m ready",
        "\x9b32mINFO ready",
        "\x1b]0;a title\aINFO ready",
        "\x1b]8;;http://x/\x1b\\INFO ready\x1b]8;;\x1b\\",
        "\x1b(BINFO ready\x1b[K\r",
        "\x1bPq#0\x1b\\INFO ready",
    ],
)
def test_what_a_program_says_to_its_terminal_is_left_out(text):
    """Colours, titles, links, character sets, pictures."""
    assert text_utils.sanitise_output(text) == "INFO ready"


def test_a_tab_is_as_wide_as_on_a_terminal():
    """Stack traces and tables have them."""
    assert text_utils.sanitise_output("\tat main") == "        at main"


def test_nobody_hides_the_rest_of_a_line():
    """A title without an end is no title."""
    assert text_utils.sanitise_output("a\x1b]0;and this") == "a�]0;and this"


@given(st.text(st.sampled_from("\x1b\x9b\x90\x9c[]P\\;0m\a\b\t\r\u202ea é"), max_size=300))
def test_nothing_that_a_program_prints_acts(text):
    """Whatever is left of sequences within sequences."""
    assert text_utils.sanitise_output(text).isprintable()
