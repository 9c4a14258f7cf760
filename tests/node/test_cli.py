"""The `edge-node` command: environment variables, `leave`, output and join files.

`edge-node run` with a real hub: `tests/integration/test_device_faults.py`.
"""

import os
import subprocess
import sys

import pytest

from edge import __version__
from node import cli, status
from node.device import journal

DAEMON = """
import json, pathlib, signal, sys
def hand_over():
    view = json.loads(sys.argv[2])
    path = pathlib.Path(sys.argv[1])
    saved = json.loads(path.read_text()) | {"site_view": view}
    path.with_suffix(".new").write_text(json.dumps(saved))
    path.with_suffix(".new").replace(path)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])  # an early signal stays pending
print("ready", flush=True)
while signal.sigwait([signal.SIGUSR1]):
    hand_over()
"""


@pytest.fixture
def leave(tmp_path):
    """Run `edge-node leave` next to a process that imitates the daemon."""
    started = []

    def run(view):
        """Return the exit code; the daemon publishes ``view`` when it is signalled."""
        path = tmp_path / status.STATUS_FILE
        words = [sys.executable, "-c", DAEMON, str(path), view, "edge-node"]
        daemon = subprocess.Popen(words, stdout=subprocess.PIPE, text=True)
        started.append(daemon)
        assert daemon.stdout.readline() == "ready\n"
        status.write(tmp_path, {"pid": daemon.pid, "site_view": {}})
        with pytest.raises(SystemExit) as exited:
            cli.main(["leave", "--run", str(tmp_path), "--within", "1"])
        return exited.value.code

    yield run
    for each in started:
        each.kill()
        each.communicate()


def test_leave_succeeds_once_all_replicas_are_handed_over(leave, capsys):
    assert leave('{"handed_over": true}') == 0
    assert "all replicas that can fail over" in capsys.readouterr().err


def test_leave_names_the_replicas_that_were_not_handed_over(leave, capsys):
    slots = '[{"slot": "web/web.1", "mine": true}, {"slot": "a/a.1", "mine": false}]'
    assert leave(f'{{"handed_over": false, "slots": {slots}}}') == 1
    assert "cannot hand over web/web.1 to other devices in time" in capsys.readouterr().err


def test_leave_fails_if_the_pid_is_not_a_daemon(tmp_path, capsys):
    """The PID may have been reused by another process."""
    status.write(tmp_path, {"pid": 1})
    with pytest.raises(SystemExit) as exited:
        cli.main(["leave", "--run", str(tmp_path)])
    assert exited.value.code == 1
    assert "edge-node is not running" in capsys.readouterr().err


def run(*words):
    """Return the exit code of a command."""
    with pytest.raises(SystemExit) as exited:
        cli.main(words)
    return exited.value.code


def test_events_strips_terminal_control_codes(tmp_path, capsys):
    """Events can contain a registry's response."""
    log = journal.load(tmp_path / status.EVENTS_FILE)
    log.add("failed", "web/web.1", "no such image\x1b[2K\ris fine", 0.0)
    assert run("events", "--state", str(tmp_path)) == 0
    shown = capsys.readouterr().out
    assert "no such image�[2K�is fine\n" in shown
    assert "\x1b" not in shown


def test_errors_strip_terminal_control_codes(tmp_path, capsys):
    assert run("status", "--run", str(tmp_path / "\x1b[2K")) == 1
    assert "\x1b" not in capsys.readouterr().err


def test_prints_its_version(capsys):
    assert run("--version") == 0
    assert capsys.readouterr().out == f"{__version__}\n"


def test_closed_pipe_causes_no_traceback(tmp_path):
    """`edge-node events | head`."""
    log = journal.load(tmp_path / status.EVENTS_FILE)
    log.add("failed", "web/web.1", "no such image", 0.0)
    words = [sys.executable, "-m", "node.cli", "events", "--state", str(tmp_path)]
    reader, writer = os.pipe()
    os.close(reader)
    done = subprocess.run(words, stdout=writer, stderr=subprocess.PIPE, check=False, text=True)
    os.close(writer)
    assert (done.returncode, done.stderr) == (1, "")


def test_help_lists_only_the_exit_codes_in_use(tmp_path, capsys):
    assert run("status", "--run", str(tmp_path)) == 1
    assert run("--help") == 0
    shown = capsys.readouterr().out
    assert "1 failure" in shown
    assert "3 not found" not in shown


def test_misspelt_variable_fails_interactive_commands(tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("EDGE_NODE_NAEM", "n1")
    for command in ("status", "events"):
        with pytest.raises(SystemExit) as exited:
            cli.main([command, "--run", str(tmp_path), "--state", str(tmp_path)])
        assert exited.value.code == 1
        output = capsys.readouterr().err
        assert "EDGE_NODE_NAEM" in output
        assert "did you mean EDGE_NODE_NAME?" in output


def test_unknown_variable_only_warns_in_the_daemon(tmp_path, capsys, monkeypatch):
    """An older release ignored it, so it must not keep an upgraded device down."""
    monkeypatch.setenv("EDGE_NODE_NOPE", "1")
    with pytest.raises(SystemExit):
        cli.main(["run", "--run", str(tmp_path), "--state", str(tmp_path)])
    stray, end = capsys.readouterr().err.splitlines()
    assert "EDGE_NODE_NOPE" in stray
    assert "has not joined a fleet yet" in end


@pytest.mark.parametrize("join", ["gone.toml", "/dev/null"])
def test_missing_join_file_is_named_in_the_error(tmp_path, capsys, join):
    """Another device may have used and removed it; a pipe can be read only once."""
    state = tmp_path / "state"
    with pytest.raises(SystemExit) as exited:
        cli.main(["run", "--join", join, "--state", str(state)])
    assert exited.value.code == 1
    assert f"there is no join file {join}" in capsys.readouterr().err


def test_join_file_may_start_with_a_byte_order_mark(tmp_path, capsys):
    join = tmp_path / "join.toml"
    join.write_bytes(b"\xef\xbb\xbfcolour = 1\r\n")
    with pytest.raises(SystemExit):
        cli.main(["run", "--join", str(join), "--state", str(tmp_path / "state")])
    assert "unknown or missing key ('colour')" in capsys.readouterr().err
