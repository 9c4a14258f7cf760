"""`./dev test` and `./dev night`: every part, one after another; failures come last.

A part is a recipe of the justfile; what it prints is shown when it ends. What needs a
booted system or a long series belongs to the night. A part that fails ends no other.
"""

import os
import re
import shlex
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

LAWS = "unit --hypothesis-profile=repeatable"  # red means the change, and nothing else
PARTS = {
    "test": ("_format", "lint", "types", "arch", LAWS, "_sim", "integration"),
    "night": (
        """unit "-m ''" """,  # nothing is left out
        "sim",
        "sim-sites 1000",
        "sim-strict 3000",
        "sim-jobs 1000",
        "sim-rollouts 300",
        "sim-quiet",
        "adversary",
        "integration -m integration tests/integration",
        "interop",
        "chaos 600",
        "rounds 50",
        "debian-test",
        "image-test",
        "image-test-arm64",
    ),
}
LABS = "integration"
FILES_MAX = 3
"""That are tried once more; where more fail, the machine was not just busy."""
REASON = re.compile(r"^(FAILED|ERROR) ", re.MULTILINE)  # pytest's summary
LINES_MAX = 15
"""Of the end of a part that is not pytest's."""


@dataclass(frozen=True, slots=True)
class Ended:
    """How a part ended."""

    name: str
    code: int
    text: str
    seconds: float
    passed_alone: bool = False
    """Whether all that failed passed when nothing ran beside it."""

    @property
    def is_red(self) -> bool:
        """Whether it counts as a failure."""
        return bool(self.code) and not self.passed_alone

    @property
    def reasons(self) -> list[str]:
        """The lines that say why it failed."""
        lines = self.text.rstrip().splitlines()
        return [each for each in lines if REASON.match(each)] or lines[-LINES_MAX:]


def run(name: str, command: Sequence[str]) -> Ended:
    """Run a part to its end, and show it."""
    began_at = time.monotonic()
    done = subprocess.run(
        command,
        # As wide as a reason: pytest cuts its summary to what a terminal shows.
        env={**os.environ, "COLUMNS": "200"},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        check=False,
    )
    ended = Ended(name, done.returncode, done.stdout, time.monotonic() - began_at)
    say(f"\n===== {told(ended)}\n{ended.text.rstrip()}")
    return ended


def again(ended: Ended) -> str:
    """Return the part that tries failed files of labs alone, "" for none.

    Two cores carry four labs at a time: what takes a second may take a minute there.
    """
    lines = (each.split() for each in ended.reasons if REASON.match(each))
    files = sorted({words[1].partition("::")[0] for words in lines})
    is_tried = ended.code and ended.name == LABS and 0 < len(files) <= FILES_MAX
    return shlex.join((LABS, *files)) if is_tried else ""


def command(name: str) -> tuple[str, ...]:
    """Return what runs a part."""
    return ("just", *shlex.split(name))


def told(ended: Ended) -> str:
    """How a part ended, in one line."""
    how = "failed" if ended.code else "passed"
    how += ", but not alone," if ended.passed_alone else ""
    return f"{ended.name.lstrip('_')} {how} after {ended.seconds:.0f} s"


def say(text: str) -> None:
    """Print at once: whoever waits wants to see."""
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


def summary(parts: Sequence[Ended]) -> Iterator[str]:
    """How each part ended, then the reasons of those that failed."""
    yield from map(told, parts)
    for each in parts:
        if each.code:
            yield f"\n{each.name.lstrip('_')}: ./dev {each.name}"
            yield from each.reasons


def main(which: str = "test") -> int:
    """Return 1 if a part failed, after all of them had their turn."""
    parts: list[Ended] = []
    for name in PARTS[which]:
        ended = run(name, command(name))
        if more := again(ended):
            alone = run(more, command(more))
            ended = replace(ended, passed_alone=not alone.code)
        parts.append(ended)
    say("\n===== all parts\n" + "\n".join(summary(parts)))
    return int(any(each.is_red for each in parts))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
