"""Plan an installation: compare a program's requirements with the machine's state.

The result is the list of remaining install steps, which is empty if the machine is set up.
`plan_uninstall` returns the steps that undo them. ``str(step)`` describes a step for ``--dry-run``.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

ETC_SYSTEMD_UNIT_DIR = "/etc/systemd/system"
PACKAGED_SYSTEMD_UNIT_DIR = "/usr/lib/systemd/system"
"""The directory of systemd units from Debian packages. Units in /etc override them."""
DEFAULT_VENV = "/opt/tutti"
"""The venv path in the shipped systemd units; `rewrite_unit_for_venv` replaces it."""
BACKUP_SUFFIX = ".old"
"""The suffix that disables a unit file in /etc, so that the packaged unit applies again."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FileSpec:
    """A file's path, content and mode. The content may be secret."""

    path: str
    text: str = field(repr=False)
    mode: int = 0o644


@dataclass(frozen=True, slots=True, kw_only=True)
class InstallRequirements:
    """What a program needs on its machine.

    ``packages`` maps Debian packages to programs or files; if one of those exists, the
    package counts as installed. ``units`` have paths relative to `ETC_SYSTEMD_UNIT_DIR`.
    ``services`` are enabled and started. So are ``shared_services``, but other programs
    use them too, so uninstalling leaves them running.
    """

    packages: Mapping[str, tuple[str, ...]]
    files: tuple[FileSpec, ...] = ()
    units: tuple[FileSpec, ...] = ()
    links: Mapping[str, str] = field(default_factory=dict)
    services: tuple[str, ...] = ()
    shared_services: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class SystemState:
    """What is installed on a machine: missing packages, existing files and links, running units."""

    missing_packages: tuple[str, ...] = ()
    files: Mapping[str, FileSpec] = field(default_factory=dict)
    links: Mapping[str, str] = field(default_factory=dict)
    started: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class InstallPackages:
    """Step: install Debian packages."""

    names: tuple[str, ...]

    def __str__(self) -> str:
        return f"install the Debian packages {' '.join(self.names)}"


@dataclass(frozen=True, slots=True)
class WriteFile:
    """Step: write a file atomically."""

    file: FileSpec

    def __str__(self) -> str:
        """Describe the step by the file's path only, because the content may be secret."""
        return f"write {self.file.path}"


@dataclass(frozen=True, slots=True)
class CreateSymlink:
    """Step: create a symbolic link."""

    path: str
    target: str

    def __str__(self) -> str:
        return f"link {self.path} to {self.target}"


@dataclass(frozen=True, slots=True)
class BackUpUnitFile:
    """Install step: rename a systemd unit file that overrides the packaged one."""

    path: str

    def __str__(self) -> str:
        return f"rename {self.path} to {self.path}{BACKUP_SUFFIX}: it overrides the packaged unit"


@dataclass(frozen=True, slots=True)
class RemoveFile:
    """Step: remove a file or link."""

    path: str

    def __str__(self) -> str:
        return f"remove {self.path}"


@dataclass(frozen=True, slots=True)
class ReloadSystemd:
    """Step: run ``systemctl daemon-reload``."""

    def __str__(self) -> str:
        return "reload systemd"


@dataclass(frozen=True, slots=True)
class ReloadAppArmorProfile:
    """Step: load a profile into the kernel again, if AppArmor is enabled."""

    path: str

    def __str__(self) -> str:
        return f"reload the AppArmor profile {self.path}"


@dataclass(frozen=True, slots=True)
class StartSystemdUnit:
    """Step: enable and start a unit, or restart it if its unit file has changed."""

    unit: str
    restart: bool = False

    def __str__(self) -> str:
        verb = "restart" if self.restart else "start"
        return f"enable and {verb} {self.unit}"


@dataclass(frozen=True, slots=True)
class StopSystemdUnit:
    """Step: stop and disable a unit."""

    unit: str

    def __str__(self) -> str:
        return f"stop and disable {self.unit}"


InstallStep = (
    InstallPackages
    | WriteFile
    | CreateSymlink
    | BackUpUnitFile
    | RemoveFile
    | ReloadSystemd
    | ReloadAppArmorProfile
    | StartSystemdUnit
    | StopSystemdUnit
)


def plan_install(needs: InstallRequirements, state: SystemState) -> tuple[InstallStep, ...]:
    """Return the remaining install steps, in order."""
    units = tuple(_unit_steps(needs, state))
    changed = {each.path if isinstance(each, BackUpUnitFile) else each.file.path for each in units}
    services = (*needs.shared_services, *needs.services)
    outdated = {each for each in services if f"{ETC_SYSTEMD_UNIT_DIR}/{each}" in changed}
    return (
        *((InstallPackages(state.missing_packages),) if state.missing_packages else ()),
        *(WriteFile(each) for each in needs.files if state.files.get(each.path) != each),
        *(
            CreateSymlink(path, to)
            for path, to in sorted(needs.links.items())
            if state.links.get(path) != to
        ),
        *units,
        *((ReloadSystemd(),) if units else ()),
        *(
            StartSystemdUnit(unit, restart=unit in outdated & state.started)
            for unit in services
            if unit in outdated or unit not in state.started
        ),
    )


def _unit_steps(
    needs: InstallRequirements, state: SystemState
) -> Iterator[BackUpUnitFile | WriteFile]:
    """Yield the steps that update outdated systemd unit files.

    A unit that a Debian package provides needs no copy in /etc.
    """
    for unit in needs.units:
        path = f"{ETC_SYSTEMD_UNIT_DIR}/{unit.path}"
        packaged = state.files.get(f"{PACKAGED_SYSTEMD_UNIT_DIR}/{unit.path}")
        installed = state.files.get(path)
        if packaged is not None and packaged.text == unit.text:
            if installed is not None:
                yield BackUpUnitFile(path)
        elif installed is None or installed.text != unit.text:
            yield WriteFile(FileSpec(path=path, text=unit.text))


def plan_uninstall(needs: InstallRequirements, state: SystemState) -> tuple[InstallStep, ...]:
    """Return the uninstall steps.

    Debian packages stay installed, and services that other programs use keep running.
    """
    links = (path for path, to in needs.links.items() if state.links.get(path) == to)
    units = (f"{ETC_SYSTEMD_UNIT_DIR}/{each.path}" for each in needs.units)
    unit_files = [path for path in units if path in state.files]
    return (
        *(StopSystemdUnit(unit) for unit in reversed(needs.services) if unit in state.started),
        *(RemoveFile(path) for path in unit_files),
        *((ReloadSystemd(),) if unit_files else ()),
        *(RemoveFile(each.path) for each in needs.files if each.path in state.files),
        *(RemoveFile(path) for path in sorted(links)),
    )


def rewrite_unit_for_venv(text: str, home: str) -> str:
    """Rewrite a unit file for the Python environment at ``home``."""
    return text.replace(f"{DEFAULT_VENV}/", f"{home}/")
