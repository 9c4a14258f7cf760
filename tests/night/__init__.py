"""The subjects and parts of `./dev night`.

`dev` installs packages by the name of the part. It imports this package to expand the subjects.
"""

import subprocess
from collections.abc import Iterable, Sequence
from pathlib import PurePath

from tests.night.exhaustive import EXHAUSTIVE_SUBJECTS
from tests.night.release import RELEASE_PARTS
from tests.night.steps import Part, Subject

EXHAUSTIVE_PARTS = {
    name: part for subject in EXHAUSTIVE_SUBJECTS.values() for name, part in subject.parts.items()
}
PARTS = RELEASE_PARTS | EXHAUSTIVE_PARTS
SUBJECTS = {
    "release": Subject("every mechanism once; must pass before a release", RELEASE_PARTS),
    **EXHAUSTIVE_SUBJECTS,
    "all": Subject("every subject except `release`", EXHAUSTIVE_PARTS),
}
USAGE = """\
usage: ./dev night SUBJECT|PART...   run them
       ./dev night list SUBJECT...   list the parts of subjects
       ./dev night changed REV       list the parts that your changes touch"""


def expand_subjects(names: Iterable[str]) -> list[str]:
    """Replace the name of each subject with the names of its parts."""
    expanded = []
    for name in names:
        expanded += SUBJECTS[name].parts if name in SUBJECTS else [name]
    return expanded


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
    rows = (f"{name:<24}{PARTS[name].minutes:>7}  {PARTS[name].summary}" for name in names)
    return "\n".join((f"{'PART':<24}MINUTES  CONTENT", *rows))


def format_subjects() -> str:
    rows = [f"{'SUBJECT':<14}PARTS  HOURS  CONTENT"]
    for name, subject in SUBJECTS.items():
        hours = sum(part.minutes for part in subject.parts.values()) / 60
        rows.append(f"{name:<14}{len(subject.parts):>5}{hours:>7.1f}  {subject.summary}")
    return "\n".join(rows)
