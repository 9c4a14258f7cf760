"""The runner behind `./dev test` and `./dev night`.

A step is a recipe of the justfile with its arguments. A failed step does not stop the
others. Each step's output is printed when it ends, and the failures are repeated last.
"""

import os
import re
import secrets
import shlex
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import NamedTemporaryFile

from tests import night

UNIT_SHARDS = ("tests/edge", "tests/node", "tests/sim", "tests/hub", "tests/adversary")
"""Each folder gets one pytest process. With xdist, every worker would collect all tests."""
PLAIN_ASSERTS = "--assert=plain"
"""Rewriting assertions is slow in a new clone. The retry of a failed file prints their values."""
FOREGROUND = ("integration",)
BACKGROUND = (
    "_format",
    "lint",
    *(f"_unit {folder} {PLAIN_ASSERTS}" for folder in UNIT_SHARDS[:3]),
    f"_unit tests {PLAIN_ASSERTS} " + " ".join(f"--ignore={folder}" for folder in UNIT_SHARDS),
    "types",
    *(f"_unit {folder} {PLAIN_ASSERTS}" for folder in UNIT_SHARDS[3:]),
    "_sim",
    "docs",
    "arch",
)
"""These run at low priority, on the CPU time that the labs leave while they wait.

Short steps come last, so that both cores are busy until the end.
"""
BACKGROUND_WORKERS = 2
"""The worker of the labs joins them when it has finished."""
LOW_PRIORITY = ("nice", "-n", "5")
RETRIED_RECIPES = ("_unit", "integration")
RETRIED_FILES_MAX = 3
"""If more files fail, the cause is not a race."""
PROGRESS_INTERVAL = 20.0
TAIL_LINES = 15
"""Lines to repeat from a failed step that printed no pytest summary."""
FAILURE = re.compile(r"^(?:FAILED|ERROR) (tests/[^\s:]+).*", re.MULTILINE)
TEST_COUNT = re.compile(r"(\d+) (?:items?\]?|selected)$", re.MULTILINE)
TEST_RESULTS = re.compile(r"^([.sxXFE]+) *(?:\[ *\d+%\])?$", re.MULTILINE)
VERBOSE_RESULT = re.compile(r"^\[gw\d+\] \[ *\d+%\] ([A-Z])", re.MULTILINE)

running: dict[str, Path] = {}
"""The output file of each running step."""


@dataclass(frozen=True, slots=True)
class Result:
    """The outcome of one step."""

    step: str
    code: int
    output: str
    seconds: float
    is_flaky: bool = False
    """Whether the failed test files passed when they ran again alone."""

    @property
    def is_failure(self) -> bool:
        return bool(self.code) and not self.is_flaky

    @property
    def reasons(self) -> list[str]:
        """The lines of the output that explain the failure."""
        failures = [match[0] for match in FAILURE.finditer(self.output)]
        return failures or self.output.rstrip().splitlines()[-TAIL_LINES:]

    def __str__(self) -> str:
        verdict = "was flaky" if self.is_flaky else "failed" if self.code else "passed"
        return f"{self.step.lstrip('_')} {verdict} after {self.seconds:.0f} s"


def command(step: str) -> tuple[str, ...]:
    """Return the command line of a step."""
    return ("just", *shlex.split(step))


def run(step: str, arguments: Sequence[str]) -> Result:
    """Run a step to its end and print its output."""
    started_at = time.monotonic()
    with NamedTemporaryFile(prefix="tutti-test-") as log:
        running[step] = Path(log.name)
        code = subprocess.call(
            arguments,
            # pytest cuts the lines of its summary to the width of the terminal.
            env={**os.environ, "COLUMNS": "200"},
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=subprocess.STDOUT,
        )
        output = running.pop(step).read_text(errors="replace")
    result = Result(step, code, output, time.monotonic() - started_at)
    emit(f"\n===== {result}\n{output.rstrip()}")
    return result


def progress(step: str, output: str) -> str:
    """Describe how far a step is, from pytest's output so far."""
    name = " ".join(step.split()[: 2 if step.startswith("_unit") else 1]).lstrip("_")
    total = TEST_COUNT.search(output)
    if total is None:
        return name
    results = "".join(TEST_RESULTS.findall(output) + VERBOSE_RESULT.findall(output))
    failed = results.count("F") + results.count("E")
    return f"{name} {len(results)}/{total[1]}" + f" ({failed} failed)" * bool(failed)


def run_in_parallel(foreground: Sequence[str], background: Sequence[str] = ()) -> list[Result]:
    """Run steps and print their progress; without ``background`` steps, one after another."""
    started_at = time.monotonic()
    with ThreadPoolExecutor(1 + BACKGROUND_WORKERS if background else 1) as pool:
        futures = [pool.submit(run, step, command(step)) for step in foreground]
        futures += [pool.submit(run, step, (*LOW_PRIORITY, *command(step))) for step in background]
        try:
            while wait(futures, PROGRESS_INTERVAL).not_done:
                minutes, seconds = divmod(int(time.monotonic() - started_at), 60)
                emit(f"[{minutes}:{seconds:02}] {', '.join(_progress_of_running_steps())}")
        finally:
            for future in futures:  # after Ctrl-C, start no further step
                future.cancel()
    return [future.result() for future in futures]


def _progress_of_running_steps() -> Iterator[str]:
    for step, log in running.copy().items():
        try:
            yield progress(step, log.read_text(errors="replace"))
        except FileNotFoundError:  # it has just ended
            continue


def retry_step(result: Result) -> str:
    """Return the step that runs the failed test files again, or "" for no retry.

    Whole files, because the tests of a lab build on each other.
    """
    files = sorted(set(FAILURE.findall(result.output)))
    recipe = result.step.split()[0]
    is_retried = result.code and recipe in RETRIED_RECIPES
    if is_retried and 0 < len(files) <= RETRIED_FILES_MAX:
        return f"{recipe} {shlex.join(files)}"
    return ""


def retry(result: Result) -> Result:
    """Run failed test files once more, to distinguish a race from a fault."""
    if step := retry_step(result):
        (second,) = run_in_parallel([step])
        return replace(result, is_flaky=not second.code)
    return result


def summary(results: Sequence[Result]) -> Iterator[str]:
    """Yield the outcome of each step, then the flaky and the failed tests."""
    yield from map(str, results)
    for result in results:
        if result.is_flaky:
            yield "\nwarning: these tests are flaky; they failed, then passed alone:"
            yield from result.reasons
    for result in results:
        if result.is_failure:
            yield f"\n{result.step.lstrip('_')}: ./dev {result.step}"
            yield from result.reasons


def emit(text: str) -> None:
    """Print without buffering."""
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


def run_night(names: Sequence[str]) -> list[Result]:
    """Run parts of the long suite with a new seed, unless ``TUTTI_SEED`` is set."""
    seed = os.environ.setdefault("TUTTI_SEED", str(secrets.randbelow(2**31)))
    emit(f"TUTTI_SEED={seed}")
    results = []
    for name in names:
        part = night.PARTS[name]
        steps = run_in_parallel(part.steps)
        verdict = "failed" if any(each.is_failure for each in steps) else "passed"
        minutes = sum(each.seconds for each in steps) / 60
        emit(f"\n===== part {name} {verdict} in {minutes:.1f} of its {part.minutes} minutes")
        results += steps
    return results


def list_changed_parts(revision: str) -> int:
    """Print the exhaustive parts that the changes since a commit touch."""
    try:
        names = night.touched_parts(night.changed_files(revision))
    except subprocess.CalledProcessError:
        emit(f"cannot compare with {revision}: name a commit, a branch or a tag")
        return 2
    emit(night.format_parts(names) if names else f"no part guards the changes since {revision}")
    return 0


def main(suite: str = "test", *parts: str) -> int:
    """Return 1 if a step failed, and 2 for an unknown subject or part."""
    started_at = time.monotonic()
    is_listing = parts[:1] == ("list",)
    names = night.expand_subjects(parts[1:] if is_listing else parts)
    if len(parts) == 2 and parts[0] == "changed":
        return list_changed_parts(parts[1])
    if suite == "test":
        results = [retry(each) for each in run_in_parallel(FOREGROUND, BACKGROUND)]
    elif unknown := [name for name in names if name not in night.PARTS]:
        emit(f"no subject or part is named {unknown[0]}; `./dev night` lists the subjects")
        return 2
    elif is_listing:
        emit(night.format_parts(names or night.PARTS))
        return 0
    elif names:
        results = run_night(names)
    else:
        emit(f"{night.USAGE}\n\n{night.format_subjects()}")
        return 0
    heading = f"\n===== all steps, {time.monotonic() - started_at:.0f} s"
    emit("\n".join((heading, *summary(results))))
    return int(any(result.is_failure for result in results))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
