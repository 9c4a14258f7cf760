import json
import os
from pathlib import Path

import pytest

from edge import __version__
from hub import cli, daemon
from tests.support import receivers

LISTEN = ("--listen", "127.0.0.1:18499")


def run(*words: str) -> int:
    """The exit code of edge-hub, which changes the umask of its process: ours."""
    before = os.umask(0o077)
    try:
        with pytest.raises(SystemExit) as ended:
            cli.main(words)
    finally:
        os.umask(before)
    return int(ended.value.code or 0)


def test_init_makes_a_hub_and_says_how_to_adopt_it(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Fingerprint and one-time code in one word."""
    assert run("init", "--state", str(tmp_path), *LISTEN, "-o", "json") == 0
    printed = capsys.readouterr()
    word = json.loads(printed.out)
    digits, _, code = word["fingerprint"].partition(":")
    assert len(digits) == 64
    assert len(code) >= 20
    assert word["url"] == "https://127.0.0.1:18499"
    assert word["broker"] == "mqtts://127.0.0.1:8883"


def test_status_says_the_same_again(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Who lost what `init` printed."""
    run("init", "--state", str(tmp_path), *LISTEN, "-o", "json")
    made = json.loads(capsys.readouterr().out)
    assert run("status", "--state", str(tmp_path), "-o", "json") == 0
    word = json.loads(capsys.readouterr().out)
    assert word | made == word
    assert (word["fleet"], word["running"]) == ("", False)


def test_a_running_hub_is_told_from_one_that_is_not(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """By the lock it holds."""
    run("init", "--state", str(tmp_path), *LISTEN)
    with daemon.lock_state_folder(tmp_path):
        capsys.readouterr()
        run("status", "--state", str(tmp_path), "-o", "json")
    assert json.loads(capsys.readouterr().out)["running"]


def test_a_known_root_needs_no_code(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """It was compared beforehand."""
    root = "sha256:" + "a" * 64
    run("init", "--state", str(tmp_path), *LISTEN, "--root", root, "-o", "json")
    assert ":" not in json.loads(capsys.readouterr().out)["fingerprint"]


def test_a_second_init_is_refused(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """And leaves the first alone."""
    run("init", "--state", str(tmp_path), *LISTEN)
    key = (tmp_path / "hub.key").read_text()
    assert run("init", "--state", str(tmp_path), *LISTEN) == cli.EXIT_FAILURE
    assert "there is one already" in capsys.readouterr().err
    assert (tmp_path / "hub.key").read_text() == key


@pytest.mark.parametrize("verb", ["run", "status"])
def test_where_there_is_no_hub_it_says_so(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], verb: str
) -> None:
    """With the next command, for the folder that was typed."""
    assert run(verb, "--state", str(tmp_path)) == cli.EXIT_NOT_FOUND
    assert f"run `edge-hub init --state {tmp_path}`" in capsys.readouterr().err


@pytest.mark.parametrize(
    "words", [("--root", "sha256:x"), ("--url", "http://hub"), ("--broker", "hub")]
)
def test_a_bad_word_makes_no_hub(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], words: tuple[str, ...]
) -> None:
    """Nothing half-done."""
    assert run("init", "--state", str(tmp_path), *words) == cli.EXIT_FAILURE
    assert "cannot" in capsys.readouterr().err
    assert list(tmp_path.iterdir()) == []


def test_usage_is_told(capsys: pytest.CaptureFixture[str]) -> None:
    """Exit code 2, as everywhere."""
    assert run("dance") == 2
    assert "usage" in capsys.readouterr().err


def test_what_it_made_is_its_owners(tmp_path: Path) -> None:
    """Keys and database."""
    state = tmp_path / "hub"
    run("init", "--state", str(state), *LISTEN)
    assert {path.stat().st_mode & 0o077 for path in (state, *state.iterdir())} == {0}


def test_a_misspelt_variable_is_an_error_for_a_person(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """And nothing is made with settings that nobody chose."""
    monkeypatch.setenv("EDGE_HUB_LISTENS", ":9443")
    for command in ("init", "status"):
        assert run(command, "--state", str(tmp_path)) == cli.EXIT_FAILURE
        assert "did you mean EDGE_HUB_LISTEN?" in capsys.readouterr().err
    assert list(tmp_path.iterdir()) == []


def test_a_stray_variable_keeps_no_hub_down(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """What an older release ignored is named, and `run` comes as far as before."""
    monkeypatch.setenv("EDGE_HUB_NOPE", "1")
    assert run("run", "--state", str(tmp_path)) == cli.EXIT_NOT_FOUND
    stray, end = capsys.readouterr().err.splitlines()
    assert "EDGE_HUB_NOPE" in stray
    assert "cannot find a hub" in end


def test_it_tells_its_version(capsys: pytest.CaptureFixture[str]) -> None:
    """The same word as of edgectl and edge-node."""
    assert run("--version") == 0
    assert capsys.readouterr().out == f"{__version__}\n"


def test_a_trial_tells_who_would_hear_of_an_alert(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Before the day on which it matters."""
    run("init", "--state", str(tmp_path), *LISTEN)
    capsys.readouterr()
    assert run("test-alert", "--state", str(tmp_path)) == 0
    assert "no receivers" in capsys.readouterr().err
    with receivers.receiving() as good, receivers.receiving(status=410) as bad:
        tables = (f'[webhook.{n}]\nurl = "{s.url}"\n' for n, s in (("a", good), ("b", bad)))
        (tmp_path / "alerts.toml").write_text("".join(tables))
        assert run("test-alert", "--state", str(tmp_path), "-o", "json") == 1
        assert len(good.posted) == len(bad.posted) == 1
    said = json.loads(capsys.readouterr().out)
    assert said["webhook.a"] == ""
    assert "it returned HTTP 410" in said["webhook.b"]
