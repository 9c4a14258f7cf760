"""Print or perform install steps, asking before any package is installed."""

import json
import sys
from collections.abc import Iterable

from edge.errors import ConfigError
from edge.install import system
from edge.install.steps import InstallPackages, InstallStep


def print_install_steps(steps: Iterable[object], *, as_json: bool) -> None:
    """Print the steps of a dry run."""
    lines = [str(each) for each in steps]
    if as_json:
        print(json.dumps({"steps": lines}))
        return
    print("\n".join(lines) or "nothing to do")


def perform_install_steps(steps: Iterable[InstallStep], *, assume_yes: bool) -> None:
    """Print and perform each step. Finished steps are not undone if one fails.

    Raises:
        ConfigError: a step failed, or the user declined to install packages.
    """
    todo = tuple(steps)
    packages = [name for step in todo if isinstance(step, InstallPackages) for name in step.names]
    question = f"Install the Debian packages {' '.join(packages)}?"
    if packages and not assume_yes and not ask_for_confirmation(question):
        raise ConfigError("cannot continue without the required packages; nothing was changed")
    for step in todo:
        print_progress(str(step))
        system.perform_install_step(step)


def print_progress(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def ask_for_confirmation(question: str) -> bool:
    """Ask a yes/no question; raise `ConfigError` without a terminal."""
    if not sys.stdin.isatty():
        raise ConfigError(f"cannot prompt without a terminal: {question} Pass --yes to confirm")
    print(f"{question} [Y/n] ", end="", file=sys.stderr, flush=True)
    return sys.stdin.readline().strip().lower() in {"", "y", "yes"}
