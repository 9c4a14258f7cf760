import subprocess
import sys

import pytest

from edge import debug_log


@pytest.fixture(autouse=True)
def _reset(monkeypatch):
    monkeypatch.delenv(debug_log.VARIABLE, raising=False)
    yield
    debug_log.configure("info")


@pytest.mark.parametrize(
    ("flag", "variable", "is_on"),
    [
        (None, "", False),
        ("debug", "", True),
        (None, "debug", True),
        (None, "DEBUG", True),
        ("info", "debug", False),
    ],
)
def test_the_flag_overrides_the_variable(flag, variable, is_on, monkeypatch, capsys):
    monkeypatch.setenv(debug_log.VARIABLE, variable)
    debug_log.configure(flag)
    debug_log.debug("podman", "GET %s", "/info")
    output = capsys.readouterr()
    assert ("tutti.podman: GET /info" in output.err) is is_on
    assert output.out == ""


def test_an_unknown_level_is_only_a_warning(monkeypatch, capsys):
    monkeypatch.setenv(debug_log.VARIABLE, "verbose")
    debug_log.configure(None)
    debug_log.debug("podman", "GET /info")
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith("warning:")


def test_a_peer_cannot_forge_lines_or_control_the_terminal(capsys):
    debug_log.configure("debug")
    debug_log.configure("debug")  # edgectl may parse the option twice
    debug_log.debug("mqtt", "received %s", "a\nDEBUG forged %s \x1b[2J")
    (line,) = capsys.readouterr().err.splitlines()
    assert line.isprintable()


def test_logging_is_not_imported_while_the_log_is_off():
    program = (
        "import sys; from edge import debug_log; debug_log.configure(None); "
        "debug_log.debug('http', 'GET'); sys.exit('logging' in sys.modules)"
    )
    assert subprocess.run([sys.executable, "-c", program], check=False).returncode == 0
