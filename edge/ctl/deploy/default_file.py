"""Finds the manifest or Compose file to use when a command is given none."""

import os
from pathlib import Path

from edge.ctl.output import terminal
from edge.ctl.output.exits import CommandExit, ExitCode

MANIFEST_NAME = "tutti.toml"
COMPOSE_NAMES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
"""The standard names of Compose files, in order of preference."""


def existing_names() -> list[str]:
    """Return the default files in the current folder, in order of preference.

    A broken symlink counts, so that it causes an error and no other file is deployed instead.
    """
    return [name for name in (MANIFEST_NAME, *COMPOSE_NAMES) if os.path.lexists(name)]


def find() -> Path:
    """Return the preferred file in the current folder, and print which one it is."""
    names = existing_names()
    if not names:
        problem = f"cannot find {MANIFEST_NAME} or a Compose file such as compose.yaml"
        advice = "name a file, or create one with `edgectl init`"
        raise CommandExit(ExitCode.USAGE, f"{problem} in the current folder; {advice}")
    chosen, *others = names
    ignored = f" (ignoring {', '.join(others)})" if others else ""
    terminal.print_message(f"using {chosen}{ignored}")
    return Path(chosen)
