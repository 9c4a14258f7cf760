"""`edge-node`: what it says of its variables, how it leaves, what it joins by.

`edge-node run` with a real hub: `tests/integration/test_bad_devices.py`.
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
def hand_over(*_):
    view = json.loads(sys.argv[2])
    path = pathlib.Path(sys.argv[1])
    told = json.loads(path.read_text()) | {"site_view": view}
    path.with_suffix(".new").write_text(json.dumps(told))
    path.with_suffix(".new").replace(path)
signal.signal(signal.SIGUSR1, hand_over)
print("ready", flush=True)
while True:
    signal.pause()
"""


@pytest.fixture
def leave(tmp_path):
    """Run the command beside a process that passes for the daemon."""
    started = []

    def run(view):
        """Return the exit code; the daemon shows ``view`` once it was asked."""
        path = tmp_path / status.STATUS_FILE
        words = [sys.executable, "-c", DAEMON, str(path), view, "edge-node"]
        daemon = subprocess.Popen(words, stdout=subprocess.PIPE, text=True)
        started.append(daemon)
        assert daemon.stdout.readline() == "ready\n"
        status.write(tmp_path, {"pid": daemon.pid, "site_view": {}})
        with pytest.raises(SystemExit) as ended:
            cli.main(["leave", "--run", str(tmp_path), "--within", "1"])
        return ended.value.code

    yield run
    for each in started:
        each.kill()
        each.communicate()


def test_leaving_ends_when_all_is_handed_over(leave, capsys):
    """A shutdown goes on from there."""
    assert leave('{"handed_over": true}') == 0
    assert "no movable replicas are left" in capsys.readouterr().err


def test_what_stays_is_named(leave, capsys):
    """Nobody could take it; whoever waits wants to know."""
    slots = '[{"slot": "web/web.1", "mine": true}, {"slot": "a/a.1", "mine": false}]'
    assert leave(f'{{"handed_over": false, "slots": {slots}}}') == 1
    assert "cannot hand over web/web.1 in time" in capsys.readouterr().err


def test_nobody_leaves_where_no_daemon_runs(tmp_path, capsys):
    """A process of that number may be anybody's."""
    status.write(tmp_path, {"pid": 1})
    with pytest.raises(SystemExit) as ended:
        cli.main(["leave", "--run", str(tmp_path)])
    assert ended.value.code == 1
    assert "no daemon is running" in capsys.readouterr().err


def run(*words):
    """Return the exit code of a command."""
    with pytest.raises(SystemExit) as ended:
        cli.main(words)
    return ended.value.code


def test_events_cannot_move_the_cursor(tmp_path, capsys):
    """A registry's answer is in some of them: it says something and does nothing."""
    log = journal.load(tmp_path / status.EVENTS_FILE)
    log.add("failed", "web/web.1", "no such image\x1b[2K\ris fine", 0.0)
    assert run("events", "--state", str(tmp_path)) == 0
    shown = capsys.readouterr().out
    assert "no such image�[2K�is fine\n" in shown
    assert "\x1b" not in shown


def test_errors_cannot_move_the_cursor(tmp_path, capsys):
    """Nor can a name that the command was given."""
    assert run("status", "--run", str(tmp_path / "\x1b[2K")) == 1
    assert "\x1b" not in capsys.readouterr().err


def test_it_tells_its_version(capsys):
    """What an upgrade changed is seen without a hub."""
    assert run("--version") == 0
    assert capsys.readouterr().out == f"{__version__}\n"


def test_who_reads_only_the_beginning_gets_no_traceback(tmp_path):
    """`edge-node events | head`."""
    log = journal.load(tmp_path / status.EVENTS_FILE)
    log.add("failed", "web/web.1", "no such image", 0.0)
    words = [sys.executable, "-m", "node.cli", "events", "--state", str(tmp_path)]
    reader, writer = os.pipe()
    os.close(reader)
    done = subprocess.run(words, stdout=writer, stderr=subprocess.PIPE, check=False, text=True)
    os.close(writer)
    assert (done.returncode, done.stderr) == (1, "")


def test_the_help_names_the_codes_there_are(tmp_path, capsys):
    """Where no daemon ran there is nothing to tell: a failure, as scripts know it."""
    assert run("status", "--run", str(tmp_path)) == 1
    assert run("--help") == 0
    shown = capsys.readouterr().out
    assert "1 failure" in shown
    assert "3 not found" not in shown


def test_a_misspelt_variable_is_an_error_for_a_person(tmp_path, capsys, monkeypatch):
    """One that is silently ignored is found out at the worst moment."""
    monkeypatch.setenv("EDGE_NODE_NAEM", "n1")
    for command in ("status", "events"):
        with pytest.raises(SystemExit) as ended:
            cli.main([command, "--run", str(tmp_path), "--state", str(tmp_path)])
        assert ended.value.code == 1
        said = capsys.readouterr().err
        assert "EDGE_NODE_NAEM" in said
        assert "did you mean EDGE_NODE_NAME?" in said


def test_a_stray_variable_keeps_no_device_down(tmp_path, capsys, monkeypatch):
    """What an older release ignored is named, and the daemon comes as far as before."""
    monkeypatch.setenv("EDGE_NODE_NOPE", "1")
    with pytest.raises(SystemExit):
        cli.main(["run", "--run", str(tmp_path), "--state", str(tmp_path)])
    stray, end = capsys.readouterr().err.splitlines()
    assert "EDGE_NODE_NOPE" in stray
    assert "has not joined a fleet yet" in end


@pytest.mark.parametrize("join", ["gone.toml", "/dev/null"])
def test_a_join_file_that_is_missing_is_named(tmp_path, capsys, join):
    """Another device may have joined by it, and removed it; a pipe is read once."""
    state = tmp_path / "state"
    with pytest.raises(SystemExit) as ended:
        cli.main(["run", "--join", join, "--state", str(state)])
    assert ended.value.code == 1
    assert f"there is no join file {join}" in capsys.readouterr().err


def test_a_join_file_that_an_editor_marked_is_read(tmp_path, capsys):
    """What is wrong with it comes after the mark."""
    join = tmp_path / "join.toml"
    join.write_bytes(b"\xef\xbb\xbfcolour = 1\r\n")
    with pytest.raises(SystemExit):
        cli.main(["run", "--join", str(join), "--state", str(tmp_path / "state")])
    assert "unknown or missing key ('colour')" in capsys.readouterr().err
