"""The parts of `./dev night`. `dev` installs packages by the name of the part."""

import subprocess
from collections.abc import Iterable, Sequence
from pathlib import PurePath

from tests.night.exhaustive import EXHAUSTIVE_PARTS
from tests.night.release import RELEASE_PARTS
from tests.night.steps import Part

PARTS = RELEASE_PARTS | EXHAUSTIVE_PARTS
GROUPS = {"release": tuple(RELEASE_PARTS), "all": tuple(EXHAUSTIVE_PARTS)}
USAGE = "usage: ./dev night PART... | release | all | changed REV"


def expand_groups(names: Iterable[str]) -> list[str]:
    return [part for name in names for part in GROUPS.get(name, (name,))]


def changed_files(revision: str) -> list[str]:
    """Return the files that differ from a commit, also if they are moved or not committed."""
    diff = ("git", "diff", "-z", "--name-only", "--no-renames", "--end-of-options", revision, "--")
    untracked = ("git", "ls-files", "-z", "--others", "--exclude-standard")
    output = "".join(subprocess.check_output(each, text=True) for each in (diff, untracked))
    return output.split("\0")[:-1]


def touched_parts(files: Sequence[str]) -> list[str]:
    """Return the exhaustive parts that guard one of these files, or name it as a test."""
    paths = {str(path) for file in map(PurePath, files) for path in (file, *file.parents)}
    return [name for name, part in EXHAUSTIVE_PARTS.items() if paths & _inputs(part)]


def _inputs(part: Part) -> set[str]:
    arguments = (word for step in part.steps for word in step.split())
    return {*part.guards, *(each for each in arguments if each.startswith("tests/"))}


def format_parts(names: Iterable[str]) -> str:
    rows = (f"{name:<20}{PARTS[name].minutes:>7}  {PARTS[name].summary}" for name in names)
    return "\n".join((f"{'PART':<20}MINUTES  CONTENT", *rows))
