"""The test runner reports what failed and why, and its steps leave no test out."""

import shlex
import subprocess
import sys
from functools import cache
from pathlib import Path

import pytest

from tests import everything, night
from tests.everything import Result
from tests.support import lab_pool
from tests.support.repository import ROOT, SOURCES

PYTEST = "....F\n== FAILURES ==\nE  boom\nFAILED tests/x.py::test_a - boom\n1 failed\n"
NIGHT_STEPS = [step for part in night.EXHAUSTIVE_PARTS.values() for step in part.steps]
RELEASE_STEPS = [step for part in night.RELEASE_PARTS.values() for step in part.steps]


def test_the_summary_ends_with_the_failure_reasons(capsys):
    """Pytest's summary where there is one, otherwise the end of the output."""
    script = "import sys; sys.stdout.write({!r}); sys.exit({})"
    results = [
        everything.run(step, (sys.executable, "-c", script.format(output, code)))
        for step, output, code in (
            ("_format", "fine", 0),
            ("unit", PYTEST, 1),
            ("types", "x.py:1: wrong", 2),
        )
    ]
    assert "E  boom" in capsys.readouterr().out
    lines = "\n".join(everything.summary(results)).splitlines()
    assert lines[0].startswith("format passed after ")
    assert lines[3:] == [
        "",
        "unit: ./dev unit",
        "FAILED tests/x.py::test_a - boom",
        "",
        "types: ./dev types",
        "x.py:1: wrong",
    ]


def test_progress_counts_finished_and_failed_tests():
    output = "2 workers [9 items]\n\n....F [ 55%]\n.s"
    assert everything.progress("unit -x", output) == "unit 7/9 (1 failed)"
    verbose = "2 workers [9 items]\n[gw1] [ 11%] PASSED tests/a.py\n[gw1] [ 22%] ERROR tests/b.py"
    assert everything.progress("stock", verbose) == "stock 2/9 (1 failed)"
    assert everything.progress("_sim", "") == "sim"
    shard = "collected 12 items / 3 deselected / 9 selected\n\n..."
    assert everything.progress("_unit tests/hub", shard) == "unit tests/hub 3/9"


def test_every_step_runs_exactly_once(monkeypatch):
    monkeypatch.setattr(everything, "command", lambda _: ("true",))
    results = everything.run_in_parallel(everything.FOREGROUND, everything.BACKGROUND)
    steps = sorted(result.step for result in results)
    assert steps == sorted((*everything.FOREGROUND, *everything.BACKGROUND))


def test_only_a_few_failed_test_files_are_retried():
    line = "FAILED tests/integration/test_{0}.py::test_it - waited"
    failed = [line.format(each) for each in "abcd"]

    def retried(step, code, *lines):
        return everything.retry_step(Result(step, code, "\n".join(lines), 1.0))

    two = "integration tests/integration/test_a.py tests/integration/test_b.py"
    assert retried("integration", 1, *failed[:2], failed[0]) == two
    assert not retried("integration", 1, *failed)
    assert not retried("integration", 1, "error: no Podman")
    assert not retried("integration", 0)
    assert retried("_unit tests/hub", 1, "ERROR tests/hub/a.py") == "_unit tests/hub/a.py"
    assert not retried("arch", 1, failed[0])


def test_a_flaky_test_is_listed_but_is_no_failure():
    result = Result("unit", 1, PYTEST, 1.0, is_flaky=True)
    *_, warning, test = everything.summary([result])
    assert not result.is_failure
    assert "flaky" in warning
    assert test == "FAILED tests/x.py::test_a - boom"


@cache
def arguments_of(step: str) -> list[str]:
    """Return the command line that `just` would run for a step."""
    just, *arguments = everything.command(step)
    done = subprocess.run(
        [just, "--dry-run", *arguments], capture_output=True, text=True, check=True
    )
    return shlex.split(done.stderr, comments=True)


@pytest.mark.parametrize(
    "step", [*everything.FOREGROUND, *everything.BACKGROUND, *NIGHT_STEPS, *RELEASE_STEPS]
)
def test_every_step_is_a_recipe_and_its_files_exist(step):
    arguments = arguments_of(step)
    assert arguments
    for argument in arguments:
        path, _, test = argument.partition("::")
        if path.startswith("tests/"):
            assert (ROOT / path).exists()
            assert not test or f"def {test.partition('[')[0]}(" in (ROOT / path).read_text()


def runs_all_tests_of(step: str, file: Path) -> bool:
    """Whether a step runs pytest on a file, with no filter by marker.

    A filter by name counts only if it selects all the tests that the other steps leave.
    """
    arguments = arguments_of(step)
    if "pytest" not in arguments or "-m" in arguments:
        return False
    if "-k" in arguments:
        name = arguments[arguments.index("-k") + 1]
        words = [each.removeprefix("not ") for each in name.split(" and ")]
        others = [[word if each == name else each for each in arguments] for word in words]
        steps = list(map(arguments_of, NIGHT_STEPS))
        if not name.startswith("not ") or any(each not in steps for each in others):
            return False
    paths = [each for each in arguments if each.startswith("tests/")] or ["tests"]
    ignored = [e.partition("=")[2] for e in arguments if e.startswith("--ignore=")]
    return any(map(file.is_relative_to, paths)) and not any(map(file.is_relative_to, ignored))


def test_every_long_test_belongs_to_a_part_of_the_night():
    """So does every test in a folder that `./dev test` leaves out."""
    files = [
        path.relative_to(ROOT)
        for path in SOURCES
        if path.name.startswith("test_")
        and (
            path.parent.name in {"chaos", "compose", "firmware", "interop", "stock"}
            or "mark.long" in path.read_text()
        )
    ]
    assert len(files) > 1
    assert [
        str(file)
        for file in files
        if not any(runs_all_tests_of(step, file) for step in NIGHT_STEPS)
    ] == []


def test_no_part_of_the_night_is_planned_for_more_than_half_an_hour():
    assert max(part.minutes for part in night.PARTS.values()) <= 30


def test_a_release_is_planned_for_at_most_five_hours():
    assert sum(part.minutes for part in night.RELEASE_PARTS.values()) <= 300


def test_each_name_of_the_night_has_one_meaning():
    subjects = (subject for name, subject in night.SUBJECTS.items() if name != "all")
    parts = [name for subject in subjects for name in subject.parts]
    names = ["changed", "list", *night.SUBJECTS, *parts]
    assert sorted(names) == sorted(set(names))


def test_the_list_of_subjects_fits_on_a_screen(capsys):
    assert everything.main("night") == 0
    lines = capsys.readouterr().out.splitlines()
    assert set(night.SUBJECTS) <= {line.partition(" ")[0] for line in lines}
    assert len(lines) < 24
    assert max(map(len, lines)) <= 80


def test_the_parts_of_a_subject_can_be_listed(capsys):
    assert everything.main("night", "list", "storage") == 0
    _, *rows = capsys.readouterr().out.splitlines()
    assert [row.split()[0] for row in rows] == list(night.SUBJECTS["storage"].parts)


@pytest.fixture
def started_steps(monkeypatch) -> list[str]:
    """Record the steps that the runner starts, and run `true` instead."""
    steps = []
    monkeypatch.setenv("TUTTI_SEED", "1")
    monkeypatch.setattr(everything, "command", lambda step: steps.append(step) or ("true",))
    return steps


def test_a_subject_runs_its_parts_and_a_part_only_itself(started_steps):
    assert everything.main("night", "security", "failover") == 0
    parts = (*night.SUBJECTS["security"].parts.values(), night.PARTS["failover"])
    assert started_steps == [step for part in parts for step in part.steps]


def test_nothing_runs_if_a_name_is_unknown(started_steps):
    assert everything.main("night", "security", "no-such-part") == 2
    assert started_steps == []


def test_every_exhaustive_part_guards_existing_paths():
    for name, part in night.EXHAUSTIVE_PARTS.items():
        assert part.guards, name
        assert [path for path in part.guards if not (ROOT / path).exists()] == []


def test_a_change_selects_the_parts_that_guard_it():
    parts = night.touched_parts(["node/upgrade/updater.py"])
    assert "image-cuts" in parts
    assert "replication" not in parts
    assert night.touched_parts(["tests/integration/test_cdi.py"]) == ["cdi"]
    assert night.touched_parts(["CHANGELOG.md", "nodes/upgrade"]) == []


def test_changes_include_moved_and_untracked_files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    commit = "git -c user.name=test -c user.email=test@example.org commit -qm first"
    script = f"git init -q; touch old same; git add .; {commit}; git mv old new; touch 'a b'"
    subprocess.run(["sh", "-ec", script], check=True)
    assert sorted(night.changed_files("HEAD")) == ["a b", "new", "old"]
    assert everything.main("night", "changed", "no-such-commit") == 2


def test_the_files_that_share_labs_exist():
    names = {path.stem for path in ROOT.glob("tests/integration/test_*.py")}
    assert {name for group in lab_pool.GROUPS for name in group} <= names
