"""Print or perform install steps, asking before any package is installed."""

import json
import sys
from collections.abc import Iterable

from edge.errors import ConfigError
from edge.install import system
from edge.install.steps import InstallPackages, InstallStep


def print_plan(steps: Iterable[object], *, as_json: bool) -> None:
    """Print the steps of a dry run."""
    lines = [str(each) for each in steps]
    if as_json:
        print(json.dumps({"steps": lines}))
        return
    print("\n".join(lines) or "nothing to do")


def perform_steps(steps: Iterable[InstallStep], *, assume_yes: bool) -> None:
    """Print and perform each step. Finished steps are not undone if one fails.

    Raises:
        ConfigError: a step failed, or the user declined to install packages.
    """
    todo = tuple(steps)
    if not assume_yes:
        installs = (step for step in todo if isinstance(step, InstallPackages))
        _confirm_packages([name for step in installs for name in step.names])
    for each in todo:
        print_progress(str(each))
        system.perform(each)


def print_progress(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def _confirm_packages(packages: list[str]) -> None:
    if packages and not confirm(f"Install the Debian packages {' '.join(packages)}?"):
        raise ConfigError("cannot continue without these packages; nothing was changed")


def confirm(question: str) -> bool:
    """Ask a yes/no question; raise `ConfigError` without a terminal."""
    if not sys.stdin.isatty():
        problem = f"cannot ask without a terminal: {question}"
        raise ConfigError(f"{problem} Pass --yes to confirm")
    print(f"{question} [Y/n] ", end="", file=sys.stderr, flush=True)
    return sys.stdin.readline().strip().lower() in {"", "y", "yes"}
