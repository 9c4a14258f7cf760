"""Switches a program's systemd units between the releases of `edge.install.release_paths`."""

import os
import shutil
from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct

from edge.errors import ConfigError
from edge.install import release_paths, steps, system
from edge.util import files


class ReleaseStore(Struct, frozen=True, kw_only=True):
    """The releases of one program. Every method can be repeated after an interruption.

    No method restarts a service. The caller reloads systemd, and then does that.
    """

    package: str
    source: str
    """The Python package whose folder ``systemd`` holds the program's units."""
    folder: Path
    trial: Path
    """A folder on a tmpfs, which exists from the start of a trial until its end is complete."""
    trial_units: Path = Path(release_paths.TRIAL_UNIT_DIR)
    committed_units: Path = Path(release_paths.COMMITTED_UNIT_DIR)
    etc_units: Path = Path(steps.ETC_SYSTEMD_UNIT_DIR)

    @property
    def current(self) -> Path | None:
        """Return the committed environment; None before `adopt`."""
        return read_link(self.folder / "current")

    @property
    def running(self) -> Path | None:
        """Return the environment on trial, or else the committed one."""
        return read_link(self.trial / "release") or self.current

    @property
    def previous(self) -> Path | None:
        """Return the environment that the committed one replaced."""
        return read_link(self.folder / "current" / "previous")

    def adopt(self, venv: Path, program: str) -> None:
        """Take over the units of ``venv``, unless that was done before. Nothing else changes.

        Raises `ConfigError` if a unit in /etc would keep a release from running.
        """
        if self.current is None:
            write_link(self.folder / "base", venv)
            stamp = (venv / "bin" / program).stat().st_mtime_ns  # for `is_adopted`
            os.utime(self.folder / "base", ns=(stamp, stamp), follow_symlinks=False)
            write_link(self.folder / "current", venv)
        self.write_committed_units()
        for name, text in self.read_units(self.folder / "base").items():
            if (copy := system.read_file(str(self.etc_units / name))) and copy.text == text:
                files.remove(self.etc_units / name)
        if (unit := self.etc_units / f"{program}.service").exists():
            problem = f"cannot upgrade: {unit} overrides the unit of every release"
            raise ConfigError(f"{problem}; move its changes to a drop-in file, and remove it")

    def is_adopted(self, venv: Path, program: str) -> bool:
        """Return whether ``venv`` was adopted, and has not been installed again since."""
        base = self.folder / "base"
        if self.current is None or read_link(base) != venv.resolve():
            return False
        return base.lstat().st_mtime_ns == (venv / "bin" / program).stat().st_mtime_ns

    def remove_unused(self, keep: Path) -> None:
        """Remove all releases except the running one, its predecessor and ``keep``."""
        used = {keep.resolve(), self.running, self.current, self.previous}
        for path in self.folder.iterdir():
            if not path.is_symlink() and path.resolve() not in used:
                shutil.rmtree(path, ignore_errors=True)

    def start_trial(self, venv: Path, *, exclude: str = "") -> None:
        """Put a release's units into /run, except those whose name starts with ``exclude``."""
        units = self.read_units(venv)
        write_link(self.trial / "release", venv)
        wanted = {k: text for k, text in units.items() if not (exclude and k.startswith(exclude))}
        self._replace_units(self.trial_units, wanted)

    def commit(self) -> None:
        """Make the release on trial permanent, by one rename."""
        running = self.running
        current = self.current
        if running and current and running != current:
            if running.parent == self.folder.resolve():
                write_link(running / "previous", current)
            write_link(self.folder / "current", running)

    def remove_trial_units(self) -> None:
        """Make the committed release's units apply."""
        files.remove(self.trial / "release")
        self.write_committed_units()
        self._replace_units(self.trial_units, {})

    def write_committed_units(self) -> None:
        """Write the units of the committed release, unless they are in place."""
        if self.current:
            self._replace_units(self.committed_units, self.read_units(self.current))

    def read_units(self, venv: Path) -> Mapping[str, str]:
        """Return the texts of an environment's units, by their relative paths."""
        return system.read_units(self.find_source(venv) / "systemd", str(venv.resolve()))

    def find_source(self, venv: Path) -> Path:
        """Return the folder of the program's Python package in an environment."""
        for path in sorted(venv.glob(f"lib/python3*/*-packages/{self.source}/systemd")):
            return path.parent
        raise ConfigError(f"cannot use {venv}: it has no systemd units; install {self.package}")

    def _replace_units(self, folder: Path, units: Mapping[str, str]) -> None:
        marker = f"{release_paths.UNIT_MARKER.format(package=self.package)}\n"
        paths = (path for path in folder.rglob("*") if path.is_file())
        texts = {str(e.relative_to(folder)): e.read_text(errors="replace") for e in paths}
        for name, text in units.items():
            if texts.get(name) != marker + text:
                files.make_folder((folder / name).parent, mode=0o755)
                files.write(folder / name, (marker + text).encode(), mode=0o644)
        for name, text in texts.items():
            if name not in units and text.startswith(marker):
                files.remove(folder / name)


NODE_STORE = ReleaseStore(
    package="tutti-node",
    source="node",
    folder=Path(release_paths.NODE_RELEASES),
    trial=Path(release_paths.NODE_TRIAL),
)
HUB_STORE = ReleaseStore(
    package="tutti-hub",
    source="hub",
    folder=Path(release_paths.HUB_RELEASES),
    trial=Path(release_paths.HUB_TRIAL),
)


def read_link(link: Path) -> Path | None:
    """Return the target of a link, or None if either does not exist."""
    return link.resolve() if link.exists() else None


def write_link(link: Path, target: Path) -> None:
    """Replace a link atomically and durably."""
    system.perform_install_step(steps.CreateSymlink(str(link), str(target.resolve())))
    files.sync_folder(link.parent)
