"""What every command understands."""

import json

import click
import pytest
import yaml
from click.testing import CliRunner

from edge.ctl import options
from edge.ctl.options import DURATION, LIFETIME, NAME, SELECTOR, GlobalOptions


@click.group()
@options.output_option
@options.context_option
@click.pass_context
def cli(ctx, context_name, output_as):
    """Stand in for `edgectl`."""
    ctx.obj = GlobalOptions(context=context_name, output=output_as or options.TABLE)


@cli.command()
@click.argument("name", default="")
@options.with_global_options
def show(chosen, name):
    """Print what was chosen."""
    click.echo(f"{chosen.context} {chosen.output} {name}".rstrip())


def said(*arguments):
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
def test_they_stand_before_or_after_the_name(arguments):
    """The later one wins."""
    assert said(*arguments) == "lab json n1"


def test_without_them_it_is_a_table_of_the_current_fleet():
    """The usual case needs no options."""
    assert said("show") == "None table"


@pytest.mark.parametrize(
    ("text", "seconds"), [("90s", 90.0), ("15m", 900.0), ("24h", 86400.0), ("365d", 31536000.0)]
)
def test_a_duration_is_seconds(text, seconds):
    """A unit is always written."""
    assert DURATION.convert(text, None, None) == seconds


@pytest.mark.parametrize("text", ["90", "-1s", "1y", "1e9s", "", "9999999999999s"])
def test_what_is_no_duration_is_wrong_usage(text):
    """Exit 2, with an example."""
    with pytest.raises(click.BadParameter, match="use 90s"):
        DURATION.convert(text, None, None)


def test_nothing_lives_for_no_time():
    """A token that is over at once was a slip; a deploy may well not be watched."""
    assert DURATION.convert("0s", None, None) == 0.0
    assert LIFETIME.convert("1s", None, None) == 1.0
    with pytest.raises(click.BadParameter, match="more than zero, such as 24h"):
        LIFETIME.convert("0s", None, None)


def test_labels_select_devices():
    """As `kubectl -l` has them; a bare key was a slip."""
    assert SELECTOR.convert("a=1,b=", None, None) == {"a": "1", "b": ""}
    for slip in ("role", "=x", "a=1,,b=2", ""):
        with pytest.raises(click.BadParameter, match="such as role=sensor"):
            SELECTOR.convert(slip, None, None)


def test_a_program_reads_yaml_as_it_reads_json():
    """With the same fields, and words that YAML would take for something else."""
    value = {"b": ("on", "1"), "a": None, "text": "x: y\nz"}
    text = GlobalOptions(output="yaml").format_data(value)
    assert yaml.safe_load(text) == json.loads(GlobalOptions(output="json").format_data(value))
    assert text.startswith("b:\n")
    lines = [GlobalOptions(output="yaml").format_line(each) for each in (value, {"a": 1})]
    assert yaml.safe_load("\n".join(lines))[1] == {"a": 1}


def test_what_is_no_name_is_wrong_usage():
    """The rule is told in words, not as a pattern."""
    assert NAME.convert("store-7", None, None) == "store-7"
    with pytest.raises(click.BadParameter, match="'Store 7' is not a valid name; use"):
        NAME.convert("Store 7", None, None)
