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
from pathlib import Path
from typing import TextIO, assert_never

from edge import files
from edge.errors import ConfigError
from edge.install import programs, steps
from edge.install.steps import (
    File,
    GetPackages,
    Link,
    Needs,
    Present,
    Reload,
    Remove,
    SetAside,
    Start,
    Step,
    Stop,
    Write,
)

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
LOCAL = "/usr/local/bin"
HELPERS = ("/usr/lib/podman", "/usr/libexec/podman")
"""Directories of the helper programs that only Podman starts."""
HIDDEN = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")  # noqa: S108
"""Directories that the units' sandbox hides, so no service can start from them."""
FILE_MAX = 1024 * 1024  # bytes; units and settings have a few thousand
IS_RUN = Path("/run/systemd/system")
"""Exists while systemd is running. In a chroot, units start at the next boot."""
STARTED = frozenset({"active", "activating", "reloading"})
HALF = frozenset({"half-installed", "unpacked", "half-configured"})
"""The dpkg states of a package whose installation was interrupted."""
SAID_MAX = 400
SERVICE_TIMEOUT = 60  # seconds


def need_root(verb: str) -> None:
    """Raise `ConfigError` unless this process runs as root."""
    if os.geteuid() != 0:
        raise ConfigError(f"cannot {verb} without root: run it again with sudo")


def need_extra(name: str) -> None:
    """Raise `ConfigError` if a Python package of this pip extra is missing."""
    if advice := programs.lacking(name):
        raise ConfigError(f"cannot install: {advice}")


def home(program: str) -> str:
    """Return the path of the Python environment that ``program`` is installed in.

    Raises `ConfigError` if a systemd unit could not start it from there.
    """
    prefix = Path(sys.prefix)
    if not (prefix / "bin" / program).exists():  # installed for the system's own Python
        prefix = Path(sys.argv[0]).absolute().parents[1]
    for path in (prefix, Path(sys.executable).resolve()):
        if any(path.is_relative_to(each) for each in HIDDEN):
            problem = f"cannot run a service from {path}: systemd units hide it"
            advice = f"install into a venv at {steps.HOME}, using the system's Python"
            raise ConfigError(f"{problem}; {advice}")
    return str(prefix)


def need_open(venv: str, program: str) -> None:
    """Raise `ConfigError` if a non-root service could not run ``program``.

    An environment that was installed with a strict umask is readable only by root.
    """
    path = Path(venv) / "bin" / program
    for each in (path, *path.parents, Path(venv) / "lib"):
        if not each.stat().st_mode & stat.S_IXOTH:
            problem = f"cannot run a service from {venv}: {each} is not world-readable"
            raise ConfigError(f"{problem}; run `chmod -R go+rX {venv}`")


def links(program: str, venv: str) -> dict[str, str]:
    """Return the symlink that puts ``program`` on the PATH, if one is needed."""
    path, target = Path(LOCAL) / program, Path(venv) / "bin" / program
    for folder in PATH.split(":"):
        candidate = Path(folder) / program
        if candidate != path and candidate.exists() and candidate.samefile(target):
            return {}
    return {str(path): str(target)}


def look(needs: Needs) -> Present:
    """Return the machine's current state for these requirements."""
    units = [each.path for each in needs.units]
    paths = [
        *(each.path for each in needs.files),
        *(
            f"{folder}/{name}"
            for folder in (steps.UNITS, steps.PACKAGED)
            for name in units
        ),
    ]
    services = (*needs.shared, *needs.starts)
    return Present(
        missing=missing(needs.packages),
        files={path: file for path in paths if (file := _read_file(path))},
        links={path: _link_target(path) for path in needs.links},
        started=frozenset(each for each in services if _is_started(each)),
    )


def missing(packages: Mapping[str, tuple[str, ...]]) -> tuple[str, ...]:
    """Return the packages that are absent, or half-installed after a power cut."""
    interrupted = _half_installed(packages)
    return tuple(
        name
        for name, markers in packages.items()
        if name in interrupted or not any(map(_exists, markers))
    )


def _half_installed(packages: Iterable[str]) -> set[str]:
    if shutil.which("dpkg-query", path=PATH) is None:
        return set()
    row_format = "${db:Status-Status} ${Package}\n"
    result = _call(
        "dpkg-query", "-W", "-f", row_format, *packages
    )  # exit code 1: unknown package
    rows = (line.split() for line in result.stdout.splitlines())
    return {row[1] for row in rows if row[0] in HALF}


def _exists(name: str) -> bool:
    """Return whether a file with this path or a program with this name exists."""
    search_path = ":".join((PATH, *HELPERS))
    return (
        Path(name).exists()
        if "/" in name
        else bool(shutil.which(name, path=search_path))
    )


def _read_file(path: str) -> File | None:
    if not Path(path).is_file():
        return None
    content = files.read(Path(path), at_most=FILE_MAX) or b""
    mode = Path(path).stat().st_mode & 0o777
    return File(path=path, text=content.decode(errors="replace"), mode=mode)


def _link_target(path: str) -> str:
    return str(Path(path).readlink()) if Path(path).is_symlink() else ""


def _is_started(unit: str) -> bool:
    is_enabled = _call("systemctl", "is-enabled", unit).returncode == 0
    if not IS_RUN.exists():
        return is_enabled
    return (
        is_enabled and _call("systemctl", "is-active", unit).stdout.strip() in STARTED
    )


def perform(step: Step) -> None:
    """Perform a step; raise `ConfigError` or `StoreError` on failure."""
    match step:
        case GetPackages():
            _install(step.names)
        case Write(file=file):
            path = Path(file.path)
            path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
            files.write(path, file.text.encode(), mode=file.mode)
        case Link():
            _link(step)
        case SetAside(path=path):
            Path(path).replace(path + steps.ASIDE)
        case Remove(path=path):
            files.remove(Path(path))
        case Reload() | Start() | Stop():
            _run_systemctl(step)
        case _:
            assert_never(step)


def _run_systemctl(step: Reload | Start | Stop) -> None:
    """If systemd is not running, only enable or disable the unit."""
    if isinstance(step, Start):
        do("systemctl", "--quiet", "enable", step.unit)
    if isinstance(step, Stop):
        do("systemctl", "--quiet", "disable", step.unit)
    if not IS_RUN.exists():
        return
    if isinstance(step, Reload):
        do("systemctl", "daemon-reload")
    elif isinstance(step, Stop):
        do("systemctl", "stop", step.unit)
    else:
        do("systemctl", "restart" if step.again else "start", step.unit)


def _install(names: tuple[str, ...]) -> None:
    if shutil.which("apt-get", path=PATH) is None:
        problem = f"cannot install {', '.join(names)}: this machine has no apt-get"
        raise ConfigError(f"{problem}; install them by hand, then run this again")
    do("dpkg", "--configure", "-a")  # an interrupted installation blocks apt
    do("apt-get", "update", "-q", is_shown=True)
    options = ("-qy", "--no-install-recommends", "-o", "DPkg::Lock::Timeout=300")
    do("apt-get", "install", *options, *names, is_shown=True)


def _link(step: Link) -> None:
    path = Path(step.path)
    if path.exists() and not path.is_symlink():
        problem = f"cannot link {path} to {step.target}: a file with that name exists"
        raise ConfigError(f"{problem}; move it away, then run this again")
    path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    temporary = path.with_name(f".{path.name}.new")
    temporary.unlink(missing_ok=True)
    temporary.symlink_to(step.target)
    temporary.replace(path)


def do(*argv: str, is_shown: bool = False) -> str:
    """Run a command and return its output; raise `ConfigError` if it fails.

    ``show_output`` streams the output to stderr instead, for slow commands.
    """
    result = _call(*argv, output=sys.stderr if is_shown else None)
    if result.returncode:
        stderr = " ".join((result.stderr or "").split())[-SAID_MAX:]
        reason = stderr or f"exit code {result.returncode}, see above"
        raise ConfigError(f"cannot run `{' '.join(argv)}`: {reason}")
    return result.stdout or ""


@contextmanager
def podman_service(socket: Path) -> Iterator[str]:
    """Run a private Podman API service and yield its URL; raise `ConfigError`.

    podman.socket may not be running yet, or systemd may not be running at all.
    """
    url, log = f"unix://{socket}", socket.with_suffix(".stderr")
    # The idle timeout ends the service if this process is killed.
    argv = ("podman", "system", "service", f"--time={SERVICE_TIMEOUT}", url)
    try:
        with log.open("wb") as output:
            service = subprocess.Popen(
                argv,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                env=_environment(),
            )
    except OSError as error:
        raise ConfigError(f"cannot run podman: {error.strerror}") from error
    try:
        deadline = time.monotonic() + SERVICE_TIMEOUT
        while not socket.exists():
            if service.poll() is not None or time.monotonic() > deadline:
                why = " ".join(log.read_text(errors="replace").split())[-SAID_MAX:]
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
        "PATH": PATH,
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
