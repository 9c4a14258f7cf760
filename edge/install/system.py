"""Inspect this machine and perform the steps that `edge.install.steps` plans.

Standard library only, because a device installs itself with it.
"""

import os
import shutil
import stat
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from importlib.util import find_spec
from pathlib import Path
from typing import TextIO, assert_never

from edge.errors import ConfigError
from edge.install import apparmor, extras, steps
from edge.install.steps import FileSpec, InstallRequirements, InstallStep, SystemState
from edge.util import files
from edge.util.units import MIB

SEARCH_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
LOCAL_BIN = "/usr/local/bin"
PODMAN_HELPER_DIRS = ("/usr/lib/podman", "/usr/libexec/podman")
"""Directories of the helper programs that only Podman starts."""
SANDBOX_HIDDEN_DIRS = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")  # noqa: S108
"""Directories that the systemd sandbox hides from Tutti's services, so no venv may be there."""
MAX_CONFIG_FILE_BYTES = MIB  # bytes; units and settings have a few thousand
SYSTEMD_RUN_DIR = Path("/run/systemd/system")
"""A directory that exists only while systemd is running, and so not in a chroot."""
ACTIVE_UNIT_STATES = frozenset({"active", "activating", "reloading"})
INTERRUPTED_DPKG_STATES = frozenset({"half-installed", "unpacked", "half-configured"})
"""The dpkg states of a package whose installation was interrupted."""
MAX_ERROR_CHARS = 400
SERVICE_TIMEOUT = 60  # seconds


def require_root(verb: str) -> None:
    """Raise `ConfigError` unless this process runs as root."""
    if os.geteuid() != 0:
        raise ConfigError(f"cannot {verb} without root: run it again with sudo")


def require_pip_extra(name: str) -> None:
    """Raise `ConfigError` if a package of this pip extra, or Python's zstd module, is missing."""
    if find_spec("_zstd") is None:
        problem = f"{sys.executable} was compiled without zstd, which container images need"
        raise ConfigError(f"cannot install: {problem}; install libzstd-dev and compile it again")
    if advice := extras.explain_missing_pip_extras(name):
        raise ConfigError(f"cannot install: {advice}")


def python_environment_path(program: str) -> str:
    """Return the path of the Python environment that ``program`` is installed in.

    Raises `ConfigError` if a systemd unit could not start it from there.
    """
    prefix = Path(sys.prefix)
    if not (prefix / "bin" / program).exists():  # installed for the system's own Python
        prefix = Path(sys.argv[0]).absolute().parents[1]
    for path in (prefix, Path(sys.executable).resolve()):
        if any(path.is_relative_to(each) for each in SANDBOX_HIDDEN_DIRS):
            problem = f"cannot run a service from {path}: the systemd sandbox hides that directory"
            advice = f"install into a venv at {steps.DEFAULT_VENV}, with a Python in /opt or /usr"
            raise ConfigError(f"{problem}; {advice}")
    return str(prefix)


def require_world_readable(venv: str, program: str) -> None:
    """Raise `ConfigError` if a non-root service could not run ``program``.

    An environment that was installed with a strict umask is readable only by root.
    """
    path = Path(venv) / "bin" / program
    for each in (path, *path.parents, Path(venv) / "lib"):
        if not each.stat().st_mode & stat.S_IXOTH:
            problem = f"cannot run a service from {venv}: {each} is not world-readable"
            raise ConfigError(f"{problem}; run `chmod -R go+rX {venv}`")


def command_symlinks(program: str, venv: str) -> dict[str, str]:
    """Return the symlink that puts ``program`` on the PATH, if one is needed."""
    path = Path(LOCAL_BIN) / program
    target = Path(venv) / "bin" / program
    for folder in SEARCH_PATH.split(":"):
        candidate = Path(folder) / program
        if candidate != path and candidate.exists() and candidate.samefile(target):
            return {}
    return {str(path): str(target)}


def inspect_system(needs: InstallRequirements) -> SystemState:
    """Return which of the required packages, files and services this machine has."""
    folders = (steps.ETC_SYSTEMD_UNIT_DIR, steps.PACKAGED_SYSTEMD_UNIT_DIR)
    paths = [file.path for file in needs.files]
    paths += [f"{folder}/{unit.path}" for folder in folders for unit in needs.units]
    services = (*needs.shared_services, *needs.services)
    return SystemState(
        missing_packages=missing_packages(needs.packages),
        files={path: file for path in paths if (file := read_file(path))},
        links={path: _link_target(path) for path in needs.links},
        started=frozenset(each for each in services if _is_started(each)),
    )


def missing_packages(packages: Mapping[str, tuple[str, ...]]) -> tuple[str, ...]:
    """Return the packages that are absent, or half-installed after a power cut."""
    interrupted = _half_installed(packages)
    present = {name for name, markers in packages.items() if any(map(_exists, markers))}
    return tuple(name for name in packages if name in interrupted or name not in present)


def _half_installed(packages: Iterable[str]) -> set[str]:
    if shutil.which("dpkg-query", path=SEARCH_PATH) is None:
        return set()
    row_format = "${db:Status-Status} ${Package}\n"
    result = _call("dpkg-query", "-W", "-f", row_format, *packages)  # exit code 1: unknown package
    rows = (line.split() for line in result.stdout.splitlines())
    return {row[1] for row in rows if row[0] in INTERRUPTED_DPKG_STATES}


def _exists(name: str) -> bool:
    """Return whether a file with this path or a program with this name exists."""
    search_path = ":".join((SEARCH_PATH, *PODMAN_HELPER_DIRS))
    return Path(name).exists() if "/" in name else bool(shutil.which(name, path=search_path))


def read_file(path: str) -> FileSpec | None:
    """Return a configuration file, or None if it does not exist."""
    if not Path(path).is_file():
        return None
    content = files.read(Path(path), at_most=MAX_CONFIG_FILE_BYTES) or b""
    mode = Path(path).stat().st_mode & 0o777
    return FileSpec(path=path, text=content.decode(errors="replace"), mode=mode)


def read_units(folder: Path, venv: str) -> dict[str, str]:
    """Return the units in a package's ``systemd`` folder, for the environment at ``venv``."""
    units = {}
    for path in sorted(filter(Path.is_file, folder.rglob("*"))):
        text = steps.rewrite_unit_for_venv(path.read_text(), venv)
        units[str(path.relative_to(folder))] = text.replace(
            f"{venv}/bin/python ", f"{find_python(venv)} "
        )
    return units


def find_python(venv: str) -> str:
    """Return an environment's Python. An installation without a venv uses this one."""
    return f"{venv}/bin/python" if Path(venv, "bin/python").exists() else sys.executable


def _link_target(path: str) -> str:
    return str(Path(path).readlink()) if Path(path).is_symlink() else ""


def _is_started(unit: str) -> bool:
    is_enabled = _call("systemctl", "is-enabled", unit).returncode == 0
    if not SYSTEMD_RUN_DIR.exists():
        return is_enabled
    return is_enabled and _call("systemctl", "is-active", unit).stdout.strip() in ACTIVE_UNIT_STATES


def perform_install_step(step: InstallStep) -> None:
    """Perform an install step; raise `ConfigError` or `StoreError` on failure."""
    match step:
        case steps.InstallPackages():
            _install(step.names)
        case steps.WriteFile(file=file):
            path = Path(file.path)
            path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
            files.write(path, file.text.encode(), mode=file.mode)
        case steps.CreateSymlink():
            _link(step)
        case steps.BackUpUnitFile(path=path):
            Path(path).replace(path + steps.BACKUP_SUFFIX)
        case steps.RemoveFile(path=path):
            files.remove(Path(path))
        case steps.ReloadSystemd():
            run_systemctl_if_booted("daemon-reload")
        case steps.ReloadAppArmorProfile(path=path):
            _reload_apparmor_profile(path)
        case steps.StartSystemdUnit():
            run_command("systemctl", "--quiet", "enable", step.unit)
            run_systemctl_if_booted("restart" if step.restart else "start", step.unit)
        case steps.StopSystemdUnit():
            run_command("systemctl", "--quiet", "disable", step.unit)
            run_systemctl_if_booted("stop", step.unit)
        case _:
            assert_never(step)


def _reload_apparmor_profile(path: str) -> None:
    if apparmor.LOADED_PROFILES_FILE.exists():
        run_command("apparmor_parser", "--replace", path)


def run_systemctl_if_booted(*args: str) -> None:
    """Run systemctl, unless systemd is not running, as in a chroot."""
    if SYSTEMD_RUN_DIR.exists():
        run_command("systemctl", *args)


def _install(names: tuple[str, ...]) -> None:
    if shutil.which("apt-get", path=SEARCH_PATH) is None:
        problem = f"cannot install {', '.join(names)}: this machine has no apt-get"
        raise ConfigError(f"{problem}; install them by hand, then run this again")
    run_command("dpkg", "--configure", "-a")  # an interrupted installation blocks apt
    run_command("apt-get", "update", "-q", show_output=True)
    options = ("-qy", "--no-install-recommends", "-o", "DPkg::Lock::Timeout=300")
    run_command("apt-get", "install", *options, *names, show_output=True)


def _link(step: steps.CreateSymlink) -> None:
    path = Path(step.path)
    if path.exists() and not path.is_symlink():
        problem = f"cannot link {path} to {step.target}: a file with that name exists"
        raise ConfigError(f"{problem}; move it away, then run this again")
    path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    temporary = path.with_name(f".{path.name}.new")
    temporary.unlink(missing_ok=True)
    temporary.symlink_to(step.target)
    temporary.replace(path)


def run_command(*argv: str, show_output: bool = False) -> str:
    """Run a command and return its output; raise `ConfigError` if it fails.

    ``show_output`` streams the output to stderr instead, for slow commands.
    """
    result = _call(*argv, output=sys.stderr if show_output else None)
    if result.returncode:
        stderr = " ".join((result.stderr or "").split())[-MAX_ERROR_CHARS:]
        reason = stderr or f"exit code {result.returncode}{', see above' if show_output else ''}"
        raise ConfigError(f"cannot run `{' '.join(argv)}`: {reason}")
    return result.stdout or ""


@contextmanager
def temporary_podman_service(socket: Path) -> Iterator[str]:
    """Run a private Podman API service and yield its URL; raise `ConfigError`.

    podman.socket may not be running yet, or systemd may not be running at all.
    """
    url = f"unix://{socket}"
    log = socket.with_suffix(".stderr")
    # The idle timeout ends the service if this process is killed.
    argv = ("podman", "system", "service", f"--time={SERVICE_TIMEOUT}", url)
    try:
        with log.open("wb") as output:
            service = subprocess.Popen(
                argv, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=_environment()
            )
    except OSError as error:
        raise ConfigError(f"cannot run podman: {error.strerror}") from error
    try:
        deadline = time.monotonic() + SERVICE_TIMEOUT
        while not socket.exists():
            if service.poll() is not None or time.monotonic() > deadline:
                why = " ".join(log.read_text(errors="replace").split())[-MAX_ERROR_CHARS:]
                raise ConfigError(f"cannot start Podman's service: {why or 'timeout'}")
            time.sleep(0.05)
        yield url
    finally:
        service.terminate()
        try:
            service.wait(SERVICE_TIMEOUT)
        except subprocess.TimeoutExpired:
            service.kill()
            service.wait()


def _environment() -> dict[str, str]:
    return {
        **{key: value for key, value in os.environ.items() if key.endswith("_proxy")},
        "PATH": SEARCH_PATH,
        "LC_ALL": "C.UTF-8",
        "DEBIAN_FRONTEND": "noninteractive",
    }


def _call(*argv: str, output: TextIO | None = None) -> subprocess.CompletedProcess[str]:
    try:
        return subprocess.run(
            argv,
            check=False,
            stdin=subprocess.DEVNULL,
            stdout=output or subprocess.PIPE,
            stderr=output or subprocess.PIPE,
            text=True,
            errors="replace",
            env=_environment(),
        )
    except OSError as error:
        problem = f"cannot run {argv[0]}: {error.strerror}"
        raise ConfigError(f"{problem}; does this machine use systemd?") from error
