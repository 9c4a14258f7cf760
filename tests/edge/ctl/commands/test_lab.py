"""`edgectl lab exec`: whose option is it?"""

import click
import pytest

from edge.ctl.commands.lab import execute, split_name_option


@pytest.mark.parametrize(
    ("typed", "lab", "command"),
    [
        ("--name sec n1 cmd --name x", "sec", "cmd --name x"),
        ("--name sec n1 -- cmd --name x", "sec", "cmd --name x"),
        ("n1 cmd -o json --help", None, "cmd -o json --help"),
        ("n1 cmd -- x", None, "cmd -- x"),
        ("n1 --name sec cmd --name x", "sec", "cmd --name x"),
        ("n1 --name=sec -- cmd", "sec", "cmd"),
    ],
)
def test_what_follows_the_machine_belongs_to_the_command(typed, lab, command):
    """Only a --name right behind it is ours, as with every other command."""
    found = execute.make_context("exec", typed.split()).params
    behind, words = split_name_option(found["command"])
    assert (found["machine"], behind or found["name"]) == ("n1", lab)
    assert " ".join(words) == command


@pytest.mark.parametrize("typed", ["n1", "n1 --", "n1 --name sec"])
def test_a_command_that_is_missing_is_wrong_usage(typed):
    """It ends with 2, not with a program called ""."""
    with pytest.raises(click.UsageError):
        split_name_option(execute.make_context("exec", typed.split()).params["command"])
