"""Plan an installation: compare a program's requirements with the machine's state.

`plan` returns the remaining steps, which are none if the machine is set up.
`plan_uninstall` returns the steps that undo them. ``str(step)`` describes a step for
``--dry-run``.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

UNITS = "/etc/systemd/system"
PACKAGED = "/usr/lib/systemd/system"
"""Where systemd finds units. The administrator's override those of packages."""
HOME = "/opt/tutti"
"""The Python environment that the unit files name; `relocate_unit` changes it."""
ASIDE = ".old"
"""Suffix for a unit that overrides a packaged one, so that systemd ignores it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class File:
    """A file's path, content and mode. The content may be secret."""

    path: str
    text: str = field(repr=False)
    mode: int = 0o644


@dataclass(frozen=True, slots=True, kw_only=True)
class Needs:
    """What a program needs on its machine.

    ``packages`` maps Debian packages to programs or files; if one of those exists, the
    package counts as installed. ``units`` have paths relative to `ADMIN_UNIT_DIR`.
    ``services`` are enabled and started. So are ``shared_services``, but other programs
    use them too, so uninstalling leaves them running.
    """

    packages: Mapping[str, tuple[str, ...]]
    files: tuple[File, ...] = ()
    units: tuple[File, ...] = ()
    links: Mapping[str, str] = field(default_factory=dict)
    starts: tuple[str, ...] = ()
    shared: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Present:
    """The machine's missing packages, files and links by path, and running units."""

    missing: tuple[str, ...] = ()
    files: Mapping[str, File] = field(default_factory=dict)
    links: Mapping[str, str] = field(default_factory=dict)
    started: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class GetPackages:
    """Step: install Debian packages."""

    names: tuple[str, ...]

    def __str__(self) -> str:
        return f"install the Debian packages {' '.join(self.names)}"


@dataclass(frozen=True, slots=True)
class Write:
    """Step: write a file atomically."""

    file: File

    def __str__(self) -> str:
        """Name only the path, because the content may be secret."""
        return f"write {self.file.path}"


@dataclass(frozen=True, slots=True)
class Link:
    """Step: create a symbolic link."""

    path: str
    target: str

    def __str__(self) -> str:
        return f"link {self.path} to {self.target}"


@dataclass(frozen=True, slots=True)
class SetAside:
    """Step: rename a unit file that overrides the packaged one."""

    path: str

    def __str__(self) -> str:
        return f"rename {self.path} to {self.path}{ASIDE}: it hides the package's unit"


@dataclass(frozen=True, slots=True)
class Remove:
    """Step: remove a file or link."""

    path: str

    def __str__(self) -> str:
        return f"remove {self.path}"


@dataclass(frozen=True, slots=True)
class Reload:
    """Step: run ``systemctl daemon-reload``."""

    def __str__(self) -> str:
        return "reload systemd"


@dataclass(frozen=True, slots=True)
class Start:
    """Step: enable and start a unit, or restart it if its unit file has changed."""

    unit: str
    again: bool = False

    def __str__(self) -> str:
        verb = "restart" if self.again else "start"
        return f"enable and {verb} {self.unit}"


@dataclass(frozen=True, slots=True)
class Stop:
    """Step: stop and disable a unit."""

    unit: str

    def __str__(self) -> str:
        return f"stop and disable {self.unit}"


Step = GetPackages | Write | Link | SetAside | Remove | Reload | Start | Stop


def plan(needs: Needs, state: Present) -> tuple[Step, ...]:
    """Return the remaining install steps, in order."""
    links = ((path, target) for path, target in sorted(needs.links.items()))
    units = tuple(_unit_steps(needs, state))
    changed = {
        each.path if isinstance(each, SetAside) else each.file.path for each in units
    }
    services = (*needs.shared, *needs.starts)
    outdated = {each for each in services if f"{UNITS}/{each}" in changed}
    return (
        *((GetPackages(state.missing),) if state.missing else ()),
        *(Write(each) for each in needs.files if state.files.get(each.path) != each),
        *(Link(path, to) for path, to in links if state.links.get(path) != to),
        *units,
        *((Reload(),) if units else ()),
        *(
            Start(unit, again=unit in outdated & state.started)
            for unit in services
            if unit in outdated or unit not in state.started
        ),
    )


def _unit_steps(needs: Needs, state: Present) -> Iterator[SetAside | Write]:
    """Yield steps for outdated unit files. A packaged unit needs no copy."""
    for unit in needs.units:
        path = f"{UNITS}/{unit.path}"
        packaged = state.files.get(f"{PACKAGED}/{unit.path}")
        installed = state.files.get(path)
        if packaged is not None and packaged.text == unit.text:
            if installed is not None:
                yield SetAside(path)
        elif installed is None or installed.text != unit.text:
            yield Write(File(path=path, text=unit.text))


def undo(needs: Needs, state: Present) -> tuple[Step, ...]:
    """Return the uninstall steps. Debian packages and shared services stay."""
    links = (path for path, to in needs.links.items() if state.links.get(path) == to)
    units = (f"{UNITS}/{each.path}" for each in needs.units)
    unit_files = [path for path in units if path in state.files]
    return (
        *(Stop(unit) for unit in reversed(needs.starts) if unit in state.started),
        *(Remove(path) for path in unit_files),
        *((Reload(),) if unit_files else ()),
        *(Remove(each.path) for each in needs.files if each.path in state.files),
        *(Remove(path) for path in sorted(links)),
    )


def placed(text: str, home: str) -> str:
    """Rewrite a unit file for the Python environment at ``home``."""
    return text.replace(f"{HOME}/", f"{home}/")
