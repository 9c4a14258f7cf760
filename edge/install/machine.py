"""This machine, for `edge.install.steps`: looked at, and changed a step at a time.

Standard library only: a device sets itself up with it.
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
"""Where Podman keeps programs that only it starts."""
HIDDEN = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")  # noqa: S108 - compared
"""What our units hide from our programs: nothing of ours can be started from there."""
FILE_MAX = 1024 * 1024  # bytes; units and settings have a few thousand
IS_RUN = Path("/run/systemd/system")
"""There where systemd runs; in a root file system alone, units wait for a boot."""
STARTED = frozenset({"active", "activating", "reloading"})
HALF = frozenset({"half-installed", "unpacked", "half-configured"})
"""States of a package whose installation was interrupted."""
SAID_MAX = 400
SERVICE_TIMEOUT = 60  # seconds


def need_root(verb: str) -> None:
    """Raise `ConfigError` unless this process may change the machine."""
    if os.geteuid() != 0:
        raise ConfigError(f"cannot {verb} without root: run it again with sudo")


def need_extra(name: str) -> None:
    """Raise `ConfigError` where a service would end for want of Python packages."""
    if said := programs.lacking(name):
        raise ConfigError(f"cannot install: {said}")


def home(program: str) -> str:
    """Return the environment that our programs are in, as a unit has to name it.

    Raises `ConfigError` where no unit could start them.
    """
    found = Path(sys.prefix)
    if not (found / "bin" / program).exists():  # installed for the system's own Python
        found = Path(sys.argv[0]).absolute().parents[1]
    for place in (found, Path(sys.executable).resolve()):
        if any(place.is_relative_to(each) for each in HIDDEN):
            problem = f"cannot run a service from {place}: units hide that folder"
            advice = f"make the environment {steps.HOME}, with the system's Python"
            raise ConfigError(f"{problem}; {advice}")
    return str(found)


def need_open(place: str, program: str) -> None:
    """Raise `ConfigError` where a service with a user of its own could not start.

    Whoever installs with a strict umask gets an environment that is root's alone.
    """
    path = Path(place) / "bin" / program
    for each in (path, *path.parents, Path(place) / "lib"):
        if not each.stat().st_mode & stat.S_IXOTH:
            problem = f"cannot run a service from {place}: others may not read {each}"
            raise ConfigError(f"{problem}; run `chmod -R go+rX {place}`")


def links(program: str, place: str) -> dict[str, str]:
    """Return the link that people need to find a program of the environment."""
    path, target = Path(LOCAL) / program, Path(place) / "bin" / program
    for folder in PATH.split(":"):
        found = Path(folder) / program
        if found != path and found.exists() and found.samefile(target):
            return {}
    return {str(path): str(target)}


def look(needs: Needs) -> Present:
    """Return what the machine has of what is needed."""
    units = [each.path for each in needs.units]
    paths = [
        *(each.path for each in needs.files),
        *(
            f"{folder}/{name}"
            for folder in (steps.UNITS, steps.PACKAGED)
            for name in units
        ),
    ]
    every = (*needs.shared, *needs.starts)
    return Present(
        missing=missing(needs.packages),
        files={path: found for path in paths if (found := _file(path))},
        links={path: _target(path) for path in needs.links},
        started=frozenset(each for each in every if _is_started(each)),
    )


def missing(packages: Mapping[str, tuple[str, ...]]) -> tuple[str, ...]:
    """Return packages that are not there, or only by half after a power cut."""
    half = _half(packages)
    return tuple(
        name
        for name, brings in packages.items()
        if name in half or not any(map(_is_there, brings))
    )


def _half(packages: Iterable[str]) -> set[str]:
    if shutil.which("dpkg-query", path=PATH) is None:
        return set()
    shape = "${db:Status-Status} ${Package}\n"
    done = _call("dpkg-query", "-W", "-f", shape, *packages)  # 1 where one is unknown
    rows = (line.split() for line in done.stdout.splitlines())
    return {row[1] for row in rows if row[0] in HALF}


def _is_there(name: str) -> bool:
    """Return whether there is such a file, or a program of that name."""
    places = ":".join((PATH, *HELPERS))
    return Path(name).exists() if "/" in name else bool(shutil.which(name, path=places))


def _file(path: str) -> File | None:
    if not Path(path).is_file():
        return None
    content = files.read(Path(path), at_most=FILE_MAX) or b""
    mode = Path(path).stat().st_mode & 0o777
    return File(path=path, text=content.decode(errors="replace"), mode=mode)


def _target(path: str) -> str:
    return str(Path(path).readlink()) if Path(path).is_symlink() else ""


def _is_started(unit: str) -> bool:
    is_enabled = _call("systemctl", "is-enabled", unit).returncode == 0
    if not IS_RUN.exists():
        return is_enabled
    return (
        is_enabled and _call("systemctl", "is-active", unit).stdout.strip() in STARTED
    )


def perform(step: Step) -> None:
    """Carry a step out; raise `ConfigError` or `StoreError` if it cannot be done."""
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
            _tell_systemd(step)
        case _:
            assert_never(step)


def _tell_systemd(step: Reload | Start | Stop) -> None:
    """Where systemd does not run, a unit is enabled, and starts with the machine."""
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
    do("dpkg", "--configure", "-a")  # an interrupted installation stops every other
    do("apt-get", "update", "-q", is_shown=True)
    options = ("-qy", "--no-install-recommends", "-o", "DPkg::Lock::Timeout=300")
    do("apt-get", "install", *options, *names, is_shown=True)


def _link(step: Link) -> None:
    path = Path(step.path)
    if path.exists() and not path.is_symlink():
        problem = f"cannot link {path} to {step.target}: there is another file"
        raise ConfigError(f"{problem}; move it away, then run this again")
    path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    fresh = path.with_name(f".{path.name}.new")
    fresh.unlink(missing_ok=True)
    fresh.symlink_to(step.target)
    fresh.replace(path)


def do(*argv: str, is_shown: bool = False) -> str:
    """Return what a program printed; raise `ConfigError` with its last words.

    What takes long ``is_shown`` as it happens, on stderr.
    """
    done = _call(*argv, shown=sys.stderr if is_shown else None)
    if done.returncode:
        said = " ".join((done.stderr or "").split())[-SAID_MAX:]
        why = said or f"it ended with {done.returncode}, see above"
        raise ConfigError(f"cannot run `{' '.join(argv)}`: {why}")
    return done.stdout or ""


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


def _call(*argv: str, shown: TextIO | None = None) -> subprocess.CompletedProcess[str]:
    try:
        return subprocess.run(
            argv,
            check=False,
            stdin=subprocess.DEVNULL,
            stdout=shown or subprocess.PIPE,
            stderr=shown or subprocess.PIPE,
            text=True,
            errors="replace",
            env=_environment(),
        )
    except OSError as error:
        problem = f"cannot run {argv[0]}: {error.strerror}"
        raise ConfigError(f"{problem}; is this a machine with systemd?") from error
