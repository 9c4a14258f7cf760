"""The stack of real programs in the folder stack, for its test and for `./dev bench compose`."""

import shutil
from pathlib import Path

from tests.compose.engines import Project

PORT = 8080
ANSWER = "boiler in celsius, cellar in celsius"
"""It needs all five services: the seed has the names, and the migration adds the unit."""


def copy_project(folder: Path, registry: str) -> Project:
    """Copy the stack to a new folder, because Docker writes into it."""
    shutil.copytree(Path(__file__).parent / "stack", folder)
    for path in (folder, *folder.rglob("*")):
        path.chmod(0o755 if path.is_dir() else 0o644)  # whatever the checkout's umask
    return Project(folder=folder, variables={"REGISTRY": registry})
