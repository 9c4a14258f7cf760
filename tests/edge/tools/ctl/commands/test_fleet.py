"""The join token of `edgectl fleet init --site`."""

import pytest

from edge.tools.ctl import main
from edge.tools.ctl.commands import hub, token
from edge.tools.ctl.output.exits import ExitCode

INIT = "fleet init shop --no-passphrase"
HUB = "--hub https://hub.example:8443 --fingerprint any"


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("EDGE_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return tmp_path / "home"


def run(line):
    return main.run(lambda: main.cli.main(line.split(), "edgectl", standalone_mode=False))


@pytest.mark.parametrize(
    "options",
    [
        "",
        "--no-encrypt",
        "--encrypt",
        "--encrypt --boot-offline",
        "--encrypt --boot-offline-with pi --unlock-from-anywhere",
    ],
)
def test_the_token_gets_the_same_choice_as_with_token_create(monkeypatch, options):
    received = []
    monkeypatch.setattr(hub.adopt, "callback", lambda **_: None)
    monkeypatch.setattr(token.create, "callback", lambda **values: received.append(values))
    assert run(f"{INIT} {HUB} --site a --uses 3 {options}") == ExitCode.OK
    create = "token create --context shop --print-join-command"
    assert run(f"{create} --site a --uses 3 {options}") == ExitCode.OK
    from_init, direct = received
    assert from_init == direct


@pytest.mark.parametrize("options", ["--encrypt", f"{HUB} --site a --boot-offline"])
def test_a_choice_that_would_have_no_effect_creates_no_fleet(home, options):
    assert run(f"{INIT} {options}") == ExitCode.USAGE
    assert not list(home.rglob("*.key"))
