"""Programs refuse state that a newer release wrote, and leave it unchanged."""

import os
import sqlite3
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from edge.util import files
from hub.daemon import LOCK_FILE
from hub.store.connect import SQLITE_FILE
from tests.support import programs

NODE = "node.cli"


def run(program: str, folder: Path, *words: str) -> subprocess.CompletedProcess[str]:
    """Run a program with the folder as edgectl's home."""
    home = {**os.environ, "EDGE_HOME": str(folder)}
    return programs.run(program, words, environment=home, folder=folder.parent)


def content(folder: Path) -> dict[Path, bytes]:
    """Every file below a folder."""
    return {each: each.read_bytes() for each in folder.rglob("*") if each.is_file()}


def refused(program: str, folder: Path, *words: str) -> str:
    """Return the error of a program that must exit with 1 and not change the folder."""
    before = content(folder)
    done = run(program, folder, *words)
    assert done.returncode == 1, done.stderr
    assert content(folder) == before
    return done.stderr


@pytest.fixture
def newer(tmp_path: Path) -> Path:
    """A folder in a format of the future, with a file that nobody reads today."""
    folder = tmp_path / "state"
    files.write(folder / files.FORMAT_FILE, b"7\n")
    files.write(folder / "contexts.json", b"\x01")
    files.write(folder / "anchor", b"\x01")
    return folder


def test_the_hub_leaves_a_newer_database_alone(tmp_path: Path) -> None:
    """This includes its certificates, which a normal start reissues."""
    state = tmp_path / "hub"
    place = ("--state", str(state), "--url", "https://127.0.0.1:1")
    assert run(programs.HUB, state, "init", *place).returncode == 0
    (state / LOCK_FILE).touch()
    with closing(sqlite3.connect(state / SQLITE_FILE)) as raw, raw:
        raw.execute("UPDATE alembic_version SET version_num = '0099'")
    for command in ("run", "status"):
        output = refused(programs.HUB, state, command, "--state", str(state))
        assert f"cannot use {state / SQLITE_FILE}: it has format 0099" in output


def test_a_device_leaves_a_newer_state_folder_alone(newer: Path) -> None:
    """It is not damaged, so nothing is set aside either."""
    place = ("--state", str(newer), "--run", str(newer.parent / "run"))
    for command in ("run", "renew"):
        output = refused(NODE, newer, command, *place)
        assert f"cannot use {newer}: it has format 7, but this edge-node supports only 2" in output


@pytest.mark.parametrize(
    "words", [("get", "nodes"), ("context", "use", "shop"), ("fleet", "init", "shop")]
)
def test_edgectl_leaves_a_newer_home_alone(newer: Path, words: tuple[str, ...]) -> None:
    """The operator's keys are in it."""
    output = refused(programs.EDGECTL, newer, *words)
    assert f"cannot use {newer}: it has format 7, but this edgectl supports only 1" in output
