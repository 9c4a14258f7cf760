"""Runs one case under one engine, and collects what its services observed."""

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from tests.compose import engines
from tests.compose.case_files import ABSENT, UPDATE_PREFIX, Case, ProjectFile
from tests.compose.engines import Engine, Project
from tests.support.labs import wait

REPORTED_WITHIN = 60.0
PORT_PREFIX = "port-"
FAILED = "failed"


@dataclass(slots=True)
class Outcome:
    observations: dict[str, str] = field(default_factory=dict)
    output: str = ""
    """What the engine printed, to explain a failure."""


def run_case(case: Case, engine: Engine, folder: Path, registry: str) -> Outcome:
    """Deploy a case in a new ``folder``, update it if it asks for that, and remove it."""
    reports, host_dir = folder / "reports", folder / "host"
    for path in (reports, host_dir):
        path.mkdir(parents=True)
        path.chmod(0o777)
    variables = {"PROBE": f"{registry}/probe", "REPORT": str(reports), "HOST_DIR": str(host_dir)}
    variables |= {"REGISTRY": registry, **case.variables}
    project = Project(folder=folder / case.name, variables=variables, options=case.options)
    expected = case.expected(engine.name)
    outcome = Outcome()
    rounds = [("up", case.expect), *([("update", case.after_update)] if case.after_update else [])]
    try:
        for number, (step, keys) in enumerate(rounds, start=1):
            variables["ROUND"] = str(number)
            _write_files(project.folder, case.files, is_update=number > 1)
            result = engine.up(project)
            outcome.output += result.stdout + result.stderr
            outcome.observations[step] = FAILED if result.returncode else "ok"
            awaited = {key: expected[key] for key in keys if key != step}
            outcome.observations |= _observe(engine, reports, awaited)
        if any(outcome.observations.get(key, ABSENT) != expected[key] for key in expected):
            outcome.output += engine.logs(project)
    finally:
        engine.down(project)
    return outcome


def _write_files(folder: Path, files: Iterable[ProjectFile], *, is_update: bool) -> None:
    for file in files:
        if file.path.startswith(UPDATE_PREFIX) == is_update:
            path = folder / file.path.removeprefix(UPDATE_PREFIX)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(file.content)
            path.chmod(file.mode)
    for path in folder.glob("**/"):
        path.chmod(0o755)  # whatever the umask


def _observe(engine: Engine, reports: Path, expected: dict[str, str]) -> dict[str, str]:
    """Wait until the services have recorded the expected keys, then try the published ports."""
    ports = [key for key in expected if key.startswith(PORT_PREFIX)]
    files = [reports / key for key in expected if key not in ports and expected[key] != ABSENT]
    with suppress(AssertionError):  # the comparison shows what is missing
        wait(lambda: all(map(Path.exists, files)), "the reports", within=REPORTED_WITHIN, every=0.2)
    answers = {key: _try_port(engine, key, is_open=expected[key] != FAILED) for key in ports}
    return answers | {path.name: path.read_text() for path in reports.glob("[!.]*")}


def _try_port(engine: Engine, key: str, *, is_open: bool) -> str:
    def fetch() -> str:
        return engines.fetch(engine.address, int(key.removeprefix(PORT_PREFIX)))

    if is_open:
        with suppress(AssertionError):
            return wait(fetch, key, within=REPORTED_WITHIN, every=0.2)
    return fetch() or FAILED
