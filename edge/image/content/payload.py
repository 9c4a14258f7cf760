"""What is copied into an image over Debian: settings, units, Python, wishes.

Everything in it has the same modes and times whoever builds, and whenever.
"""

import os
import re
import shutil
from pathlib import Path

import edge
from edge.errors import ImageError
from edge.image.content import tools, wheels
from edge.image.content.parts import Wishes
from edge.image.content.recipe import Recipe
from edge.install import apparmor, hook

FALLBACK_EPOCH = 1_735_689_600
"""2025-01-01: for a source without history, so that it builds the same twice."""
UNITS = "usr/lib/systemd/system"
CONFIGURATION = re.compile(r"^ConfigurationDirectory=(.*)$", re.MULTILINE)


def make(of: Recipe, wishes: Wishes, folder: Path) -> None:
    """Make the payload in ``folder``, which does not exist yet.

    Raises:
        ImageError: our wheel cannot be built, or others' are missing for the target.
    """
    source = source_of(of.common)
    furnish(source, of.common, folder)
    lock = of.common / "requirements.lock"
    wheels.install(source, lock, of.architecture, folder)
    called = folder / hook.FOLDER[1:] / hook.NAME
    called.parent.mkdir(parents=True)
    called.write_text(hook.definition(f"/{wheels.HOME}/{wheels.PACKAGES}"))
    fulfil(folder, wishes)
    level(folder, epoch_of(of.common))


def source_of(common: Path) -> Path:
    """Return where our packages are: in the clone of the recipes, or beside edgectl."""
    clone = common.parent.parent
    is_clone = (clone / "pyproject.toml").is_file()
    return clone if is_clone else Path(edge.__file__).parents[1]


def epoch_of(common: Path) -> int:
    """Return SOURCE_DATE_EPOCH: as set, else the newest commit's time."""
    if given := os.environ.get("SOURCE_DATE_EPOCH", ""):
        return int(given)
    try:
        shown = tools.call("git", "-C", common, "log", "-1", "--format=%ct")
        return int(shown)
    except (ImageError, ValueError):
        return FALLBACK_EPOCH


def furnish(source: Path, common: Path, payload: Path) -> None:
    """Copy settings and units, and make the folders that units want below /etc.

    Elsewhere systemd makes them when it starts a unit; a read-only /etc it cannot
    change, and the unit would never start.
    """
    shutil.copytree(common / "tree", payload, symlinks=True)
    # Has no effect unless a recipe adds the package apparmor.
    rules = payload / apparmor.RULES.path[1:]
    rules.parent.mkdir(parents=True, exist_ok=True)
    rules.write_text(apparmor.RULES.text)
    shutil.copytree(source / "node" / "systemd", payload / UNITS, dirs_exist_ok=True)
    for unit in filter(Path.is_file, (payload / UNITS).rglob("*")):
        for wanted in CONFIGURATION.findall(unit.read_text()):
            for name in wanted.split():
                (payload / "etc" / name).mkdir(parents=True, exist_ok=True)


def fulfil(payload: Path, wishes: Wishes) -> None:
    """Put in what the operator asked for; leave out what only others need."""
    if not wishes.ssh_key:
        shutil.rmtree(payload / "etc" / "ssh")
        (payload / UNITS / "tutti-ssh-keys.service").unlink()
        return
    keys = payload / "etc" / "tutti" / "authorized_keys"
    keys.parent.mkdir(exist_ok=True)
    keys.write_text(f"{wishes.ssh_key.strip()}\n")


def level(payload: Path, epoch: int) -> None:
    """Give files the same modes and times whoever builds, and whenever."""
    for path in (payload, *sorted(payload.rglob("*"))):
        if not path.is_symlink():
            is_open = path.is_dir() or bool(path.stat().st_mode & 0o100)
            path.chmod(0o755 if is_open else 0o644)
        os.utime(path, (epoch, epoch), follow_symlinks=False)
