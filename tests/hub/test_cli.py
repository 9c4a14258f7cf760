import json
import os
import pwd
from pathlib import Path

import pytest

from edge import __version__
from hub import cli, daemon
from tests.support import receivers

LISTEN = ("--listen", "127.0.0.1:18499")


def run(*arguments: str) -> int:
    """Run edge-hub and return its exit code, restoring the umask that it changes."""
    before = os.umask(0o077)
    try:
        with pytest.raises(SystemExit) as exited:
            cli.main(arguments)
    finally:
        os.umask(before)
    return int(exited.value.code or 0)


def test_init_prints_fingerprint_adoption_code_and_urls(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run("init", "--state", str(tmp_path), *LISTEN, "-o", "json") == 0
    printed = capsys.readouterr()
    info = json.loads(printed.out)
    digits, _, code = info["fingerprint"].partition(":")
    assert len(digits) == 64
    assert len(code) >= 20
    assert info["url"] == "https://127.0.0.1:18499"
    assert info["broker"] == "mqtts://127.0.0.1:8883"


def test_status_repeats_what_init_printed(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    run("init", "--state", str(tmp_path), *LISTEN, "-o", "json")
    created = json.loads(capsys.readouterr().out)
    assert run("status", "--state", str(tmp_path), "-o", "json") == 0
    info = json.loads(capsys.readouterr().out)
    assert info | created == info
    assert (info["fleet"], info["running"]) == ("", False)


def test_status_detects_a_running_hub_by_its_lock(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    run("init", "--state", str(tmp_path), *LISTEN)
    with daemon.lock_state_folder(tmp_path):
        capsys.readouterr()
        run("status", "--state", str(tmp_path), "-o", "json")
    assert json.loads(capsys.readouterr().out)["running"]


def test_init_with_a_root_fingerprint_creates_no_adoption_code(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    root = "sha256:" + "a" * 64
    run("init", "--state", str(tmp_path), *LISTEN, "--root", root, "-o", "json")
    assert ":" not in json.loads(capsys.readouterr().out)["fingerprint"]


def test_second_init_fails_and_keeps_the_existing_key(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    run("init", "--state", str(tmp_path), *LISTEN)
    key = (tmp_path / "hub.key").read_text()
    assert run("init", "--state", str(tmp_path), *LISTEN) == cli.EXIT_FAILURE
    assert "already contains a hub" in capsys.readouterr().err
    assert (tmp_path / "hub.key").read_text() == key


@pytest.mark.parametrize("verb", ["run", "status"])
def test_missing_hub_error_suggests_init(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], verb: str
) -> None:
    assert run(verb, "--state", str(tmp_path)) == cli.EXIT_NOT_FOUND
    assert f"run `edge-hub init --state {tmp_path}`" in capsys.readouterr().err


@pytest.mark.parametrize(
    "arguments", [("--root", "sha256:x"), ("--url", "http://hub"), ("--broker", "hub")]
)
def test_init_with_an_invalid_option_creates_no_files(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], arguments: tuple[str, ...]
) -> None:
    assert run("init", "--state", str(tmp_path), *arguments) == cli.EXIT_FAILURE
    assert "cannot" in capsys.readouterr().err
    assert list(tmp_path.iterdir()) == []


def test_unknown_command_exits_with_a_usage_error(capsys: pytest.CaptureFixture[str]) -> None:
    assert run("dance") == 2
    assert "usage" in capsys.readouterr().err


def test_init_creates_files_readable_only_by_their_owner(tmp_path: Path) -> None:
    state = tmp_path / "hub"
    run("init", "--state", str(state), *LISTEN)
    assert {path.stat().st_mode & 0o077 for path in (state, *state.iterdir())} == {0}


def test_misspelt_environment_variable_is_an_error(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("EDGE_HUB_LISTENS", ":9443")
    for command in ("init", "status"):
        assert run(command, "--state", str(tmp_path)) == cli.EXIT_FAILURE
        assert "did you mean EDGE_HUB_LISTEN?" in capsys.readouterr().err
    assert list(tmp_path.iterdir()) == []


def test_run_only_warns_about_an_unknown_environment_variable(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A variable that an older release ignored must not keep the hub down."""
    monkeypatch.setenv("EDGE_HUB_NOPE", "1")
    assert run("run", "--state", str(tmp_path)) == cli.EXIT_NOT_FOUND
    stray, end = capsys.readouterr().err.splitlines()
    assert "EDGE_HUB_NOPE" in stray
    assert "cannot find a hub" in end


def test_prints_its_version(capsys: pytest.CaptureFixture[str]) -> None:
    assert run("--version") == 0
    assert capsys.readouterr().out == f"{__version__}\n"


def test_alert_test_gives_the_config_to_the_hubs_account(tmp_path: Path) -> None:
    """Under systemd, the hub cannot read a private file that root has created."""
    run("init", "--state", str(tmp_path), *LISTEN)
    owner = os.geteuid() or pwd.getpwnam("nobody").pw_uid  # only root can chown
    os.chown(tmp_path, owner, -1)
    (tmp_path / "alerts.toml").touch(0o600)
    assert run("test-alert", "--state", str(tmp_path)) == 0
    assert (tmp_path / "alerts.toml").stat().st_uid == owner


def test_alert_test_reports_the_result_for_each_receiver(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    run("init", "--state", str(tmp_path), *LISTEN)
    capsys.readouterr()
    assert run("test-alert", "--state", str(tmp_path)) == 0
    assert "no receivers" in capsys.readouterr().err
    with receivers.receiving() as good, receivers.receiving(status=410) as bad:
        tables = (f'[webhook.{n}]\nurl = "{s.url}"\n' for n, s in (("a", good), ("b", bad)))
        (tmp_path / "alerts.toml").write_text("".join(tables))
        assert run("test-alert", "--state", str(tmp_path), "-o", "json") == 1
        assert len(good.posted) == len(bad.posted) == 1
    problems = json.loads(capsys.readouterr().out)
    assert problems["webhook.a"] == ""
    assert "it returned HTTP 410" in problems["webhook.b"]
