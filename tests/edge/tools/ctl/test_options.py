"""Global options and shared parameter types."""

import json
import time

import click
import pytest
import yaml
from click.testing import CliRunner

from edge.tools.ctl import options
from edge.tools.ctl.commands.events import events
from edge.tools.ctl.commands.logs import logs
from edge.tools.ctl.options import (
    DURATION_PARAM,
    LIFETIME_PARAM,
    NAME_PARAM,
    SELECTOR_PARAM,
    GlobalOptions,
)


@click.group()
@options.output_option
@options.context_option
@click.pass_context
def cli(ctx, context_name, output_as):
    """Stand in for `edgectl`."""
    ctx.obj = GlobalOptions(context=context_name, output=output_as or options.TABLE)


@cli.command()
@click.argument("name", default="")
@options.global_options
def show(opts, name):
    """Print the global options."""
    click.echo(f"{opts.context} {opts.output} {name}".rstrip())


def invoke(*arguments):
    """Return what the command printed."""
    result = CliRunner().invoke(cli, arguments)
    assert result.exit_code == 0, result.output
    return result.output.strip()


@pytest.mark.parametrize(
    "arguments",
    [
        ("-o", "json", "--context", "lab", "show", "n1"),
        ("show", "n1", "-o", "json", "--context", "lab"),
        ("-o", "table", "--context", "x", "show", "-o", "json", "--context=lab", "n1"),
    ],
)
def test_global_options_work_before_and_after_the_command(arguments):
    """The later one wins."""
    assert invoke(*arguments) == "lab json n1"


def test_defaults_to_a_table_and_the_current_context():
    assert invoke("show") == "None table"


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("90s", 90.0), ("15m", 900.0), ("16h45m", 60300.0), ("24h", 86400.0), ("365d", 31536000.0)],
)
def test_converts_a_duration_to_seconds(text, seconds):
    assert DURATION_PARAM.convert(text, None, None) == seconds


@pytest.mark.parametrize("text", ["90", "-1s", "1y", "1e9s", "", "9999999999999s"])
def test_rejects_an_invalid_duration_with_an_example(text):
    with pytest.raises(click.BadParameter, match="use 90s"):
        DURATION_PARAM.convert(text, None, None)


def test_lifetime_rejects_zero_but_duration_accepts_it():
    assert DURATION_PARAM.convert("0s", None, None) == 0.0
    assert LIFETIME_PARAM.convert("1s", None, None) == 1.0
    with pytest.raises(click.BadParameter, match="more than zero, such as 24h"):
        LIFETIME_PARAM.convert("0s", None, None)


def test_parses_a_label_selector_and_rejects_a_bare_key():
    assert SELECTOR_PARAM.convert("a=1,b=", None, None) == {"a": "1", "b": ""}
    for invalid in ("role", "=x", "a=1,,b=2", ""):
        with pytest.raises(click.BadParameter, match="such as role=sensor"):
            SELECTOR_PARAM.convert(invalid, None, None)


def test_yaml_output_matches_json_output():
    """This includes strings that YAML would read as another type."""
    value = {"b": ("on", "1"), "a": None, "text": "x: y\nz"}
    text = GlobalOptions(output="yaml").format_data(value)
    assert yaml.safe_load(text) == json.loads(GlobalOptions(output="json").format_data(value))
    assert text.startswith("b:\n")
    lines = [GlobalOptions(output="yaml").format_stream_item(each) for each in (value, {"a": 1})]
    assert yaml.safe_load("\n".join(lines))[1] == {"a": 1}


def test_rejects_an_invalid_name_with_the_naming_rule():
    assert NAME_PARAM.convert("store-7", None, None) == "store-7"
    with pytest.raises(click.BadParameter, match="'Store 7' is not a valid name; use"):
        NAME_PARAM.convert("Store 7", None, None)


@pytest.mark.parametrize("command", [events, logs])
def test_since_takes_an_age_or_a_time_whose_zone_is_clear(command):
    (since,) = (each.type for each in command.params if each.name == "since")
    assert since("2h") == 7200
    assert since("2026-01-01T01:00+01:00") == pytest.approx(time.time() - 1_767_225_600, abs=60)
    for text in ("2026-01-01T01:00", "2026-01-01", "2999-01-01T00:00Z", "yesterday"):
        with pytest.raises(click.BadParameter):
            since(text)
