"""A script from the manual of 0.3.0 gets the same results from a lab of today's programs."""

import re
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support import labs
from tests.support.mixed_releases import check_out
from tests.support.release_commits import RELEASE_0_3
from tests.support.released_scripts import (
    RANDOM,
    Result,
    flatten,
    parse_json,
    read_parts,
    run_script,
)

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]
VARYING_PATH = re.compile(r"(_at|\.(at|since|until|last_seen|took))$")


PARTS = read_parts("script.txt", "--nodes 2")


def comparable(stdout: str, mode: str) -> dict[str, set[object]]:
    """Return the values at each path. Of prose, times and IDs, only the type counts."""
    if not stdout.startswith(("{", "[")):
        return {"": {RANDOM.sub("ID", stdout)}}
    values = defaultdict(set)
    for path, value in flatten(parse_json(stdout)):
        is_prose = isinstance(value, str) and (" " in value or RANDOM.search(value))
        varies = mode == "~" or is_prose or VARYING_PATH.search(path)
        values[path].add(type(value) if varies and not isinstance(value, type) else value)
    return values


def find_problems(part: str, before: list[Result], today: list[Result]) -> Iterator[str]:
    for (code, mode, command), old, new in zip(PARTS[part].steps, before, today, strict=True):
        if not int(code) == old[0] == new[0]:
            yield f"{command}: exit codes {old[0]} and {new[0]}\n{old[2]}\n{new[2]}"
        elif mode in "=~":
            values = comparable(new[1], mode)
            for path, expected in comparable(old[1], mode).items():
                if values.get(path) != expected:
                    yield f"{command}: {path} was {expected}, and is {values.get(path)}"


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    yield from check_out(RELEASE_0_3, tmp_path_factory)


@pytest.mark.parametrize("part", PARTS)
def test_exit_codes_and_output_are_as_before(part, release, tmp_path):
    with labs.subnet() as octet:
        before = run_script(PARTS[part], release / ".venv/bin", tmp_path / "old", octet)
        today = run_script(PARTS[part], Path(sys.executable).parent, tmp_path / "new", octet)
    problems = "\n".join(find_problems(part, before, today))
    assert not problems, problems
