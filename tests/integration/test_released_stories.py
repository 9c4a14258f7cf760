"""Ordinary stories keep the exit codes, JSON keys, alert kinds and event kinds of the last release.

``TUTTI_COMPARE=OLD..NEW`` compares two other commits. Without ``NEW``, it is the working tree.
"""

import json
import os
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support import labs, released_source
from tests.support.release_commits import LAST_RELEASE
from tests.support.released_scripts import Result, flatten, parse_json, read_parts, run_script

STORIES = read_parts("stories.txt", "--site shop:2,kiosk:1")["stories"]
CORRECTIONS: dict[str, str] = {}
"""A difference as the test prints it → why the last release's result was wrong.

Each also needs an entry in CHANGELOG.md. Empty this table after a release.
"""
INCIDENTAL_EVENTS = {"clock", "cut", "failed", "heard", "path", "remark", "unknown", "weak"}
"""No story causes these kinds, but a busy machine may."""
JSON_TYPES = {str: "a string", bool: "a boolean", int: "a number", float: "a number"}


def observations(mode: str, result: Result) -> Iterator[str]:
    """Yield what a program may rely on in a command's result."""
    code, stdout, _ = result
    yield f"exit code {code}"
    if mode not in "~k":
        return
    for path, value in flatten(parse_json(stdout)):
        yield f"key {path}"
        if json_type := JSON_TYPES.get(type(value)):
            yield f"key {path} as {json_type}"
        if mode == "k" and path.endswith(".kind") and value not in INCIDENTAL_EVENTS:
            yield f"kind {value}"


def find_losses(mode: str, old: Result, new: Result) -> list[str]:
    """Return what has disappeared or changed. Additions do not count."""
    return sorted(set(observations(mode, old)) - set(observations(mode, new)))


@pytest.mark.parametrize(
    ("code", "rows", "losses"),
    [
        (0, [{"kind": "a", "count": 2.5, "new": 1}, {"kind": "b"}], []),
        (1, [{"kind": "a", "count": 1}], ["exit code 0"]),
        (0, [{"kind": "b", "count": 1}], ["kind a"]),
        (0, [{"kind": "a", "count": "1"}], ["key [].count as a number"]),
        (0, [{"kind": "a"}], ["key [].count", "key [].count as a number"]),
    ],
)
def test_only_losses_and_changes_count(code, rows, losses):
    old = (0, json.dumps([{"kind": "a", "count": 1}]), "")
    assert find_losses("k", old, (code, json.dumps(rows), "")) == losses


def programs_of(commit: str) -> Path:
    """Return the folder with a commit's programs, or with those of the working tree for ""."""
    return released_source.cached(commit) / ".venv/bin" if commit else Path(sys.executable).parent


def run_stories(commit: str, factory: pytest.TempPathFactory) -> list[Result]:
    with labs.subnet() as octet:
        return run_script(STORIES, programs_of(commit), factory.mktemp("lab"), octet)


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_nothing_disappears_or_changes(tmp_path_factory):
    old, _, new = (os.environ.get("TUTTI_COMPARE") or LAST_RELEASE).partition("..")
    before = run_stories(old, tmp_path_factory)
    for (code, _, command), result in zip(STORIES.steps, before, strict=True):
        assert result[0] == int(code), f"the story fails on {old}: {command}\n{result[2]}"
    after = run_stories(new, tmp_path_factory)
    differences = [
        f"{command}: lost {loss}"
        for (_, mode, command), *results in zip(STORIES.steps, before, after, strict=True)
        for loss in find_losses(mode, *results)
    ]
    unexplained = [each for each in differences if each not in CORRECTIONS]
    assert not unexplained, "\n".join(unexplained)
