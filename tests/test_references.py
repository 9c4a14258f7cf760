"""The reference pages match the code."""

import json
import multiprocessing
import re
from concurrent.futures import ProcessPoolExecutor
from typing import get_args

import click
import pytest

from edge.api.alerts import AlertKind
from tests import openapi, references
from tests.command_reference import click_commands, format_reference

TEXTS = {path.name: path.read_text(encoding="utf-8") for path in references.PAGES}


def test_each_generator_has_one_place_in_the_manual():
    names = [part[2] for text in TEXTS.values() for part in references.GENERATED.finditer(text)]
    assert sorted(names) == sorted(references.GENERATORS)


@pytest.fixture(scope="module")
def new_process():
    """Click caches a command's help option, which lacks `-h` if a test ran the command alone."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        yield pool


@pytest.mark.long
@pytest.mark.parametrize("name", TEXTS)
def test_the_generated_parts_are_current(name, new_process):
    """`./dev fmt` rewrites them."""
    assert TEXTS[name] == new_process.submit(references.regenerate, TEXTS[name]).result()


@pytest.mark.long
def test_the_openapi_file_is_current():
    """`./dev fmt` rewrites it."""
    assert json.loads(openapi.FILE.read_bytes()) == json.loads(openapi.render())


def test_each_alert_kind_has_a_documented_condition():
    by_hand = references.GENERATED.sub("", TEXTS["alerts.md"])
    assert set(re.findall(r"^\| `([a-z-]+)` \|", by_hand, re.MULTILINE)) == set(get_args(AlertKind))


def test_an_option_with_a_global_options_name_keeps_its_own_description():
    common = click.Option(["--output"], help="A format.")
    commands = [
        click.Command("list", params=[common]),
        click.Command("build", params=[click.Option(["--output"], help="A file.")]),
    ]
    root = click.Context(click.Group("tool", commands, params=[common]), info_name="tool")
    page = format_reference(list(click_commands(root)))
    assert (page.count("A format."), page.count("A file.")) == (1, 1)
