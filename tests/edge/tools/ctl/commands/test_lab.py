"""Argument parsing of `edgectl lab exec`, and the output of `lab status`."""

from types import SimpleNamespace

import click
import pytest

from edge.tools.ctl.commands.lab import _show, execute, split_name_option
from edge.tools.ctl.lab import lab_dashboard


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
def test_arguments_after_the_machine_belong_to_the_command(typed, lab, command):
    """The exception is a --name directly after it, as in the other lab commands."""
    params = execute.make_context("exec", typed.split()).params
    trailing_name, arguments = split_name_option(params["command"])
    assert (params["machine"], trailing_name or params["name"]) == ("n1", lab)
    assert " ".join(arguments) == command


@pytest.mark.parametrize("typed", ["n1", "n1 --", "n1 --name sec"])
def test_missing_command_is_a_usage_error(typed):
    with pytest.raises(click.UsageError):
        split_name_option(execute.make_context("exec", typed.split()).params["command"])


def test_output_that_is_no_terminal_mentions_the_console_without_its_link(monkeypatch, capsys):
    monkeypatch.setattr(lab_dashboard, "current_login_link", lambda _: "")
    monkeypatch.setattr(lab_dashboard, "current_console_link", lambda _: "http://c/#secret")
    spec = SimpleNamespace(name="lab", profile="", registry="r")
    machines = SimpleNamespace(machine_statuses=tuple)
    fleet = SimpleNamespace(
        lab=spec, hub_url="h", proxy_url="", active_faults=dict, substrate=machines
    )
    _show(SimpleNamespace(is_json=False), fleet)
    output = capsys.readouterr().out
    assert "console" in output
    assert "secret" not in output
