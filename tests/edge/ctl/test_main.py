"""The words edgectl knows, and how each command ends."""

import os
import subprocess
import sys
from pathlib import Path

import click
import pytest

from edge.ctl import main
from edge.ctl.home import contexts
from edge.ctl.home.contexts import Context
from edge.ctl.output.exits import ExitCode, not_found
from edge.errors import ConfigError

SHOP = Context(fleet="shop", anchor="sha256:" + "a" * 64)


def end(error):
    """Return the exit code of a command that raises."""

    def command():
        raise error

    return main.run(command)


def test_a_command_that_returns_is_fine():
    """0, or what click says of --help."""
    assert main.run(lambda: None) == ExitCode.OK
    assert main.run(lambda: 0) == 0


def test_an_error_is_one_sentence_on_stderr(capsys):
    """No traceback, nothing on stdout."""
    assert end(not_found("cannot find node 'n9'")) == 3
    captured = capsys.readouterr()
    assert captured.out == ""
    assert captured.err == "edgectl: cannot find node 'n9'\n"


def test_a_debugger_sees_where_it_came_from(monkeypatch, capsys):
    """EDGE_DEBUG=1."""
    monkeypatch.setenv("EDGE_DEBUG", "1")
    assert end(ConfigError("cannot")) == 1
    assert "Traceback" in capsys.readouterr().err


def test_a_defect_of_ours_is_a_sentence_too(capsys):
    """Whoever sees it learns how to report it."""
    assert end(KeyError("x")) == 1
    assert "EDGE_DEBUG=1 for a traceback" in capsys.readouterr().err


def test_wrong_usage_and_interruption_have_their_numbers():
    """2 is click's, 130 the shell's."""
    assert end(click.UsageError("x")) == 2
    assert end(KeyboardInterrupt()) == 130


def test_a_question_that_nobody_can_answer_names_yes(monkeypatch, capfd, tmp_path):
    """A script learns more from that than from 130, and its stdout stays data."""
    monkeypatch.setenv("EDGE_HOME", str(tmp_path))
    contexts.create_context("shop", SHOP, tmp_path)
    with Path(os.devnull).open() as nobody:
        monkeypatch.setattr(sys, "stdin", nobody)
        words = ["context", "remove", "shop"]
        code = main.run(lambda: main.cli.main(words, "edgectl", standalone_mode=False))
    captured = capfd.readouterr()
    assert (code, captured.out) == (ExitCode.FAILURE, "")
    assert "confirm with --yes" in captured.err


@pytest.mark.parametrize("name", sorted(set(main.COMMANDS) - {"lab"}))
def test_every_word_leads_to_a_command_of_that_name(name):
    """A slip in the table would show only when somebody types it."""
    context = click.Context(main.cli)
    found = main.cli.get_command(context, name)
    assert found is not None
    assert found.name == name
    assert found.help


def test_an_unknown_word_is_none():
    """Click then says which words there are."""
    assert main.cli.get_command(click.Context(main.cli), "frobnicate") is None


@pytest.mark.parametrize(("typed", "meant"), [("deply", "deploy"), ("nodes", "node")])
def test_a_slip_is_told_what_was_meant(typed, meant, capsys):
    """At the first level as below it, where no command was imported yet."""
    words = [typed]
    code = main.run(lambda: main.cli.main(words, "edgectl", standalone_mode=False))
    assert code == ExitCode.USAGE
    assert f"'{meant}'" in capsys.readouterr().err


def test_help_imports_no_command():
    """150 ms are click's import and little else."""
    code = (
        "import sys; from edge.ctl import main\n"
        "try: main.main(['--help'])\n"
        "except SystemExit: pass\n"
        "loaded = {'edge.ctl.fleet.fleet', 'msgspec', 'nacl', 'ssl', "
        "'http.client', 'rich'}\n"
        "sys.exit(len(loaded & set(sys.modules)))"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, check=False, text=True)
    assert done.returncode == 0
    assert "Exit codes: 0 success" in done.stdout.replace("\n  ", " ")


BESIDE_THE_HUB = {"edge.manifest", "edge.placement", "edge.ctl.logs", "edge.ctl.remote"}
BESIDE_THE_DEVICES = {"edge.ctl.deploy.watch", "edge.ctl.output.live"}
SELDOM = {"_strptime", "logging", "subprocess", "typing_extensions"}
PLANNING = ("edge.ctl.deploy.manifests", "edge.ctl.deploy.submission")


@pytest.mark.parametrize(
    ("words", "later"),
    [
        (("deploy",), BESIDE_THE_HUB),
        (("logs",), BESIDE_THE_HUB),
        (("deploy", *PLANNING), BESIDE_THE_DEVICES),
    ],
)
def test_nobody_waits_for_modules_that_are_not_needed_yet(words, later):
    """Most of the time from Enter to the hub is Python loading them.

    The rest is loaded while the hub answers, or the devices begin.
    """
    code = (
        "import importlib, sys, click; from edge.ctl import main\n"
        "main.cli.get_command(click.Context(main.cli), sys.argv[1])\n"
        "for each in sys.argv[2:]: importlib.import_module(each)\n"
        "print(*sys.modules)"
    )
    said = subprocess.check_output([sys.executable, "-c", code, *words], text=True)
    loaded = set(said.split())
    assert loaded & (later | SELDOM) == set()


def test_whoever_stands_by_has_loaded_all_that_a_deploy_needs():
    """Each copy would load the rest anew, which takes a tenth of a deploy's time."""
    code = (
        "import importlib, sys; from edge.ctl.command_server import server\n"
        "for each in server.LOADED: importlib.import_module(each)\n"
        "print(*sys.modules)"
    )
    said = subprocess.check_output([sys.executable, "-c", code], text=True)
    assert {*PLANNING, *BESIDE_THE_DEVICES, "edge.ctl.fleet.prefetch"} <= {*said.split()}


def test_the_program_ends_without_what_a_thread_still_uses():
    """OpenSSL frees its memory at `exit`: whoever asks a registry then would crash.

    That is a race, so here something stands in for it that always crashes.
    """
    code = (
        "import ctypes, sys; from edge.ctl import main\n"
        "libc = ctypes.CDLL(None)\n"
        "libc['__cxa_atexit'](libc.abort, None, None)\n"
        "sys.argv = ['edgectl', 'frobnicate']\n"
        "main.main()"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, check=False, text=True)
    assert done.returncode == ExitCode.USAGE
    assert "frobnicate" in done.stderr


@pytest.mark.parametrize(("word", "code"), [("list", 1), ("nonsense", 2)])
def test_a_full_disk_is_said_to_be(tmp_path, word, code):
    """Half an answer is no success, and no defect of ours."""
    contexts.create_context("shop", SHOP, tmp_path)
    with Path("/dev/full").open("w") as full:
        done = subprocess.run(
            [sys.executable, "-m", "edge.ctl.main", "context", word],
            env={**os.environ, "EDGE_HOME": str(tmp_path)},
            stdout=full,
            stderr=subprocess.PIPE,
            check=False,
            text=True,
        )
    assert done.returncode == code
    assert "Traceback" not in done.stderr
    assert ("cannot write the output: No space" in done.stderr) is (word == "list")
