"""edgectl's command table, error handling and startup imports."""

import os
import subprocess
import sys
from pathlib import Path

import click
import pytest

from edge.errors import ConfigError
from edge.tools.ctl import main
from edge.tools.ctl.home import contexts
from edge.tools.ctl.home.contexts import Context
from edge.tools.ctl.output.exits import ExitCode, not_found

SHOP = Context(fleet="shop", anchor="sha256:" + "a" * 64)


def exit_code(error):
    """Return the exit code of a command that raises."""

    def command():
        raise error

    return main.run(command)


def test_successful_command_exits_with_0():
    assert main.run(lambda: None) == ExitCode.OK
    assert main.run(lambda: 0) == 0


def test_prints_an_error_as_one_line_on_stderr(capsys):
    assert exit_code(not_found("cannot find node 'n9'")) == 3
    captured = capsys.readouterr()
    assert captured.out == ""
    assert captured.err == "edgectl: cannot find node 'n9'\n"


def test_edge_debug_adds_a_traceback(monkeypatch, capsys):
    monkeypatch.setenv("EDGE_DEBUG", "1")
    assert exit_code(ConfigError("cannot")) == 1
    assert "Traceback" in capsys.readouterr().err


def test_unexpected_exception_mentions_edge_debug(capsys):
    assert exit_code(KeyError("x")) == 1
    assert "EDGE_DEBUG=1 for a traceback" in capsys.readouterr().err


def test_usage_error_exits_with_2_and_ctrl_c_with_130():
    assert exit_code(click.UsageError("x")) == 2
    assert exit_code(KeyboardInterrupt()) == 130


def test_prompt_without_a_terminal_fails_and_suggests_yes(monkeypatch, capfd, tmp_path):
    monkeypatch.setenv("EDGE_HOME", str(tmp_path))
    contexts.create_context("shop", SHOP, tmp_path)
    with Path(os.devnull).open() as devnull:
        monkeypatch.setattr(sys, "stdin", devnull)
        arguments = ["context", "remove", "shop"]
        code = main.run(lambda: main.cli.main(arguments, "edgectl", standalone_mode=False))
    captured = capfd.readouterr()
    assert (code, captured.out) == (ExitCode.FAILURE, "")
    assert "confirm with --yes" in captured.err


@pytest.mark.parametrize("name", sorted(set(main.COMMANDS) - {"lab"}))
def test_every_table_entry_resolves_to_its_command(name):
    """A typo in the table would otherwise show only when the command is run."""
    context = click.Context(main.cli)
    command = main.cli.get_command(context, name)
    assert command is not None
    assert command.name == name
    assert command.help


def test_unknown_command_resolves_to_none():
    assert main.cli.get_command(click.Context(main.cli), "frobnicate") is None


@pytest.mark.parametrize(("typed", "meant"), [("deply", "deploy"), ("secrets", "secret")])
def test_suggests_a_similar_command_for_a_typo(typed, meant, capsys):
    arguments = [typed]
    code = main.run(lambda: main.cli.main(arguments, "edgectl", standalone_mode=False))
    assert code == ExitCode.USAGE
    assert f"'{meant}'" in capsys.readouterr().err


def test_help_imports_no_command():
    """The 150 ms budget allows little more than importing click."""
    code = (
        "import sys; from edge.tools.ctl import main\n"
        "try: main.main(['--help'])\n"
        "except SystemExit: pass\n"
        "loaded = {'edge.tools.ctl.fleet.fleet', 'msgspec', 'nacl', 'ssl', "
        "'http.client', 'rich'}\n"
        "sys.exit(len(loaded & set(sys.modules)))"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, check=False, text=True)
    assert done.returncode == 0
    assert "Exit codes: 0 success" in done.stdout.replace("\n  ", " ")


LOADED_DURING_PREFETCH = {
    "edge.manifest",
    "edge.placement",
    "edge.tools.ctl.logs",
    "edge.tools.ctl.remote",
}
LOADED_AFTER_SUBMIT = {"edge.tools.ctl.waiting.watch", "edge.tools.ctl.output.live"}
RARELY_NEEDED = {
    *("_strptime", "edge.health", "logging", "subprocess", "typing_extensions"),
    *("edge.tools.ctl.compose.document.nodes", "edge.tools.ctl.secrets.sharing"),
}
PLANNING = ("edge.tools.ctl.deploy.loading.manifests", "edge.tools.ctl.deploy.submission")


@pytest.mark.parametrize(
    ("arguments", "later"),
    [
        (("deploy",), LOADED_DURING_PREFETCH),
        (("logs",), LOADED_DURING_PREFETCH),
        (("deploy", *PLANNING), LOADED_AFTER_SUBMIT),
    ],
)
def test_commands_defer_imports_that_are_not_needed_yet(arguments, later):
    """Imports dominate the time to the first request, so the rest load while waiting."""
    code = (
        "import importlib, sys, click; from edge.tools.ctl import main\n"
        "main.cli.get_command(click.Context(main.cli), sys.argv[1])\n"
        "for each in sys.argv[2:]: importlib.import_module(each)\n"
        "print(*sys.modules)"
    )
    output = subprocess.check_output([sys.executable, "-c", code, *arguments], text=True)
    loaded = set(output.split())
    assert loaded & (later | RARELY_NEEDED) == set()


def test_site_commands_do_not_load_what_only_site_remove_needs():
    """Exports, backups and secrets would add a hundred modules to every `site set`."""
    code = "import sys, edge.tools.ctl.commands.site; print(*sys.modules)"
    loaded = set(subprocess.check_output([sys.executable, "-c", code], text=True).split())
    assert loaded & {"edge.tools.ctl.actions.site_data", "edge.tools.ctl.commands.secret"} == set()


def test_command_server_preloads_the_deploy_modules():
    """Otherwise each fork imports them again, which takes a tenth of a deploy's time."""
    code = (
        "import importlib, sys; from edge.tools.ctl.command_server import server\n"
        "for each in server.PRELOADED_MODULES: importlib.import_module(each)\n"
        "print(*sys.modules)"
    )
    output = subprocess.check_output([sys.executable, "-c", code], text=True)
    assert {*PLANNING, *LOADED_AFTER_SUBMIT, "edge.tools.ctl.fleet.prefetch"} <= {*output.split()}


def test_exits_without_running_c_exit_handlers():
    """OpenSSL's handler can crash a running thread; `abort` stands in for that race."""
    code = (
        "import ctypes, sys; from edge.tools.ctl import main\n"
        "libc = ctypes.CDLL(None)\n"
        "libc['__cxa_atexit'](libc.abort, None, None)\n"
        "sys.argv = ['edgectl', 'frobnicate']\n"
        "main.main()"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, check=False, text=True)
    assert done.returncode == ExitCode.USAGE
    assert "frobnicate" in done.stderr


@pytest.mark.parametrize(("subcommand", "code"), [("list", 1), ("nonsense", 2)])
def test_reports_a_full_disk_on_stdout_without_a_traceback(tmp_path, subcommand, code):
    contexts.create_context("shop", SHOP, tmp_path)
    with Path("/dev/full").open("w") as full:
        done = subprocess.run(
            [sys.executable, "-m", "edge.tools.ctl.main", "context", subcommand],
            env={**os.environ, "EDGE_HOME": str(tmp_path)},
            stdout=full,
            stderr=subprocess.PIPE,
            check=False,
            text=True,
        )
    assert done.returncode == code
    assert "Traceback" not in done.stderr
    assert ("cannot write the output: No space" in done.stderr) is (subcommand == "list")
