"""A script from the manual of 0.3.0 gets the same results from a lab of today's programs."""

import json
import os
import re
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.compose.case_files import FILE_MARKER
from tests.integration.test_upgrade import check_out
from tests.support import labs
from tests.support.release_commits import RELEASE_0_3

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]
STEP = re.compile(r"^(\d+) (.) (.+)", re.MULTILINE)
RANDOM = re.compile(r"[0-9a-f]{12,}|^[\w-]{43}$")
VARYING_PATH = re.compile(r"(_at|\.(at|since|until|last_seen|took))$")
Result = tuple[int, str, str]


@dataclass(frozen=True)
class Script:
    """What runs on one lab."""

    steps: list[tuple[str, str, str]]
    """Each has the exit code, the mode of comparison and a shell command."""
    files: dict[str, str]
    lab_options: str


def read_parts(name: str, lab_options: str) -> dict[str, Script]:
    """Return the parts of a file in the folder ``released``."""
    parts, *rest = FILE_MARKER.split((Path(__file__).parent / "released" / name).read_text())
    files = dict(zip(rest[::3], rest[2::3], strict=True))
    return {
        text.split()[0]: Script(STEP.findall(text), files, lab_options)
        for text in parts.split("\n## ")[1:]
    }


PARTS = read_parts("script.txt", "--nodes 2")


def run_script(script: Script, programs: Path, folder: Path, octet: int) -> list[Result]:
    """Run a part on a new lab; return each step's exit code, stdout and stderr."""
    lab = labs.Lab(name=f"t{octet}", prefix=f"10.{octet}.0", folder=folder)
    for name, text in script.files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text.replace("REGISTRY", lab.registry))
    variables = lab.environment | {
        "PATH": f"{programs}:{os.environ['PATH']}",
        "PYTHONPATH": "",
        "no_proxy": "*",
        "LAB": lab.name,
        "N1": lab.address("n1"),
    }

    def run(command: str) -> Result:
        options = {"cwd": folder, "env": variables, "input": "", "text": True, "timeout": 300}
        done = subprocess.run(["sh", "-c", command], capture_output=True, check=False, **options)
        return done.returncode, done.stdout.replace(str(folder), ""), done.stderr

    def run_step(code: str, mode: str, command: str) -> Result:
        if mode == "w":
            labs.wait(lambda: run(command)[0] == int(code), command)
        return run(command)

    try:
        options = f"--subnet {lab.prefix}.0/24 {script.lab_options} --no-dashboard"
        started = run(f"edgectl lab up --name $LAB {options}")
        assert started[0] == 0, started
        variables["HUB"] = lab.layout.hub.address
        results = []
        for step in script.steps:
            results.append(run_step(*step))
            (folder / "results.json").write_text(json.dumps(results))  # to examine a failure
        return results
    finally:
        lab.edgectl("lab", "down", "--name", lab.name)


def flatten(value: object, path: str = "") -> Iterator[tuple[str, object]]:
    """Yield the path and value of each leaf. The items of a list share a path."""
    if isinstance(value, dict):
        yield path, dict
        for key, item in value.items():
            yield from flatten(item, f"{path}.{RANDOM.sub('ID', key)}")
    elif isinstance(value, list):
        yield path, list
        for item in value:
            yield from flatten(item, f"{path}[]")
    else:
        yield path, value


def parse_json(stdout: str) -> object:
    """Parse one document, or one on each line."""
    try:
        return json.loads(stdout)
    except ValueError:
        return [json.loads(line) for line in stdout.splitlines()]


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
