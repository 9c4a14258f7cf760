"""Programs and people are each told where they listen."""

from edge import text_utils
from edge.ctl.output import terminal


def test_data_and_sentences_go_their_own_ways(capsys):
    """Programs read stdout, people stderr."""
    terminal.print_data("a\nb")
    terminal.print_message("c\nd")
    captured = capsys.readouterr()
    assert captured.out == "a\nb\n"
    assert captured.err == f"c{text_utils.REPLACEMENT_CHARACTER}d\n"


def test_a_table_for_people_keeps_its_lines(capsys):
    """Ours has several; what others wrote is a sentence, on one."""
    terminal.print_lines("a\nb")
    assert capsys.readouterr().err == "a\nb\n"
