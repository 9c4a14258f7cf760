"""Upgrade from the first release, whose package has another name but the same files.

Both are built from their own checkouts and installed as their manuals describe. Dependencies come
from this checkout, so no package index is used.
"""

import os
import shutil
import subprocess
import sys
import sysconfig
import zipfile
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.labs import ROOT
from tests.support.manual import FENCED_BLOCK
from tests.support.release_commits import RELEASE_0_1

pytestmark = pytest.mark.long
FIRST_RELEASE_PAGE = "docs/operations.md"
PAGE = "docs/guides/upgrade.md"
PACKAGES = ("edge", "hub", "netmesh", "node")
COMMANDS = ["edgectl", "edge-hub", "edge-node"]


@dataclass(frozen=True, slots=True)
class Machine:
    """An environment in the place of /opt/tutti, with the wheels beside it."""

    folder: Path

    def type(self, commands: str) -> None:
        """Run lines of a page as they stand there."""
        here = commands.replace("/opt/tutti", str(self.folder / "tutti"))
        alone = {"PIP_NO_INDEX": "1", "PIP_NO_DEPS": "1", "PYTHONPATH": ""}
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        subprocess.run(
            ["sh", "-exc", here],
            cwd=self.folder,
            env={**os.environ, **alone, "PATH": path},
            check=True,
        )

    def missing(self) -> set[str]:
        """Return the files of the newest wheel that are missing or different in the environment."""
        (installed,) = self.folder.glob("tutti/lib/python3*/site-packages")
        (wheel,) = self.folder.glob("tutti_edge-*.whl")
        with zipfile.ZipFile(wheel) as packed:
            names = [each for each in packed.namelist() if each.startswith(PACKAGES)]
            return {
                name
                for name in names
                if not (installed / name).is_file()
                or (installed / name).read_bytes() != packed.read(name)
            }

    def commands(self) -> list[str]:
        """The commands that are there; each has to work."""
        installed = [each for each in COMMANDS if (self.folder / "tutti/bin" / each).exists()]
        for name in installed:
            subprocess.run(
                [self.folder / "tutti/bin" / name, "--help"],
                env={**os.environ, "PYTHONPATH": sysconfig.get_path("purelib")},
                check=True,
            )
        return installed


def block(page: str, words: str) -> str:
    """The commands of a page that have these words in them."""
    (commands,) = (text for _, text in FENCED_BLOCK.findall(page) if words in text)
    return str(commands)


@pytest.fixture(scope="module")
def wheels(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with both wheels."""
    old, output_folder = (tmp_path_factory.mktemp(name) for name in ("old", "wheels"))
    git = ("git", "-c", "safe.directory=*", "-C", ROOT)
    packed = subprocess.run([*git, "archive", RELEASE_0_1], capture_output=True, check=True)
    subprocess.run(["tar", "x", "-C", old], input=packed.stdout, check=True)
    for checkout in (old, ROOT):
        build = (sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", output_folder)
        subprocess.run(build, cwd=checkout, check=True)
    return output_folder


@pytest.fixture
def machine(wheels: Path, tmp_path: Path) -> Machine:
    """A machine with the first release, installed as its own page says."""
    machine = Machine(shutil.copytree(wheels, tmp_path / "opt"))
    git = ("git", "-c", "safe.directory=*", "-C", ROOT)
    page = subprocess.run(
        [*git, "show", f"{RELEASE_0_1}:{FIRST_RELEASE_PAGE}"],
        capture_output=True,
        text=True,
        check=True,
    )
    machine.type(block(page.stdout, "-m venv"))
    return machine


def test_documented_commands_replace_the_first_release(machine: Machine) -> None:
    machine.type(block((ROOT / PAGE).read_text(), "pip uninstall"))
    assert machine.missing() == set()
    assert machine.commands() == COMMANDS


def test_documented_commands_repair_a_double_installation(machine: Machine) -> None:
    """Uninstalling the old package last removes the files of both."""
    recipe = block((ROOT / PAGE).read_text(), "pip uninstall")
    _, install = recipe.strip().splitlines()
    machine.type(install)
    assert machine.missing() == set()
    assert machine.commands() == COMMANDS
    machine.type("/opt/tutti/bin/pip uninstall -y tutti")
    assert machine.commands() == []
    machine.type(recipe)
    assert machine.missing() == set()
    assert machine.commands() == COMMANDS
