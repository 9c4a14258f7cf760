"""Runs the scripts of tests/integration/released on a lab, and parses their output."""

import json
import os
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from tests.compose.case_files import FILE_MARKER
from tests.support import labs

STEP = re.compile(r"^(\d+) (.) (.+)", re.MULTILINE)
RANDOM = re.compile(r"[0-9a-f]{12,}|^[\w-]{43}$")
METRICS_TIMEOUT = 180.0
"""Seconds; a device sends metrics once a minute, and a rate needs two samples."""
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
    parts, *rest = FILE_MARKER.split(
        (Path(__file__).parents[1] / "integration/released" / name).read_text()
    )
    files = dict(zip(rest[::3], rest[2::3], strict=True))
    return {
        text.split()[0]: Script(STEP.findall(text), files, lab_options)
        for text in parts.split("\n## ")[1:]
    }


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
            labs.wait(lambda: run(command)[0] == int(code), command, within=METRICS_TIMEOUT)
        return run(command)

    try:
        options = f"--subnet {lab.prefix}.0/24 {script.lab_options} --no-dashboard"
        if "--no-approve" in run("edgectl lab up --help")[1]:  # the labs of 0.6.0 approve nothing
            options += " --no-approve"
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
