"""The packaged programs that the benchmarks measure.

The files of the Debian packages are assembled under ``.dev/bench`` by the build's own steps, but
not packed or installed, and the hub gets no device packages. They are rebuilt when the source has
changed; libraries come from a cache. Two steps stand in for an installation: each launcher script's
first line is pointed at its environment, and the bytecode is compiled, as in ``postinst``.
"""

import hashlib
import os
import shutil
import sys
import sysconfig
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import edge
from edge.tools.image.content import docstrings, signatures, wheels
from edge.tools.image.content.parts import Architecture
from edge.tools.image.own_python import SITE_PACKAGES
from edge.tools.image.package import build, conda, environment, libraries, runtime
from edge.tools.image.package.debian import (
    EDGECTL_PACKAGE,
    HUB_PACKAGE,
    NODE_PACKAGE,
    DebianPackage,
)
from edge.tools.lab import processes
from edge.tools.lab.daemons import PROGRAMS_ENV_VAR
from tests.bench import measure
from tests.bench.measure import PACKAGES_DIR, BenchFailed
from tests.support import download_cache

PACKAGES = (NODE_PACKAGE, HUB_PACKAGE, EDGECTL_PACKAGE)
SOURCES = ("edge", "hub", "netmesh", "node", "pyproject.toml", "requirements.lock")
UNPACKED = PACKAGES_DIR / "root"
STAMP = PACKAGES_DIR / "source-digest"


def prepare() -> None:
    """Build and unpack the packages if they are out of date, and make labs and hubs use them."""
    digest = _source_digest()
    if not STAMP.exists() or STAMP.read_text() != digest:
        measure.progress(f"building the Debian packages in {PACKAGES_DIR}")
        STAMP.unlink(missing_ok=True)
        UNPACKED.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=PACKAGES_DIR) as name:
            previous = UNPACKED.rename(Path(name, "previous"))
            assemble(runtime.native_architecture(), UNPACKED)
            _reuse_bytecode(previous)
        compile_bytecode(UNPACKED / "usr" / "lib")
        STAMP.write_text(digest)
    os.environ[PROGRAMS_ENV_VAR] = str(UNPACKED / "usr" / "bin")


def assemble(arch: Architecture, root: Path) -> None:
    """Put the files of all packages under ``root``."""
    with tempfile.TemporaryDirectory() as name:
        wheel = wheels.build_wheel(measure.ROOT, Path(name))
        for package in PACKAGES:
            venv = root / package.venv[1:]
            shutil.copytree(_cached_runtime(arch), venv, symlinks=True)
            if package is EDGECTL_PACKAGE:
                runtime.unpack_startup_modules(venv)
            shutil.copytree(_cached_libraries(package, arch, wheel), venv / SITE_PACKAGES)
            environment.add_modules_and_launcher(package, wheel, venv, str(venv))
            build.add_system_files(package, root)


def compile_bytecode(folder: Path) -> None:
    measure.run((native_python(), "-Pm", "compileall", "-q", str(folder)), env={})


def native_python() -> str:
    """Return the path of the packages' Python for this machine, which has no libraries."""
    return str(_cached_runtime(runtime.native_architecture()) / "bin" / "python")


def describe() -> str:
    names = ", ".join(package.name for package in PACKAGES)
    python = measure.run((native_python(), "--version")).strip()
    return f"{names} {edge.__version__} for {runtime.native_architecture()}, with {python}"


def site_packages(package: DebianPackage) -> Path:
    return _venv(package) / SITE_PACKAGES


def packaged_command(package: DebianPackage, command: Sequence[str]) -> tuple[str, ...]:
    """Replace the interpreter of a ``python -Pm MODULE`` command with that of a package."""
    return (_python(package), *command[1:])


def restart_with_packaged_modules() -> None:
    """Replace this process with one that imports Tutti and its libraries from the packages.

    When the new process calls this function again, it only checks where Tutti was imported from.
    Only the edgectl package contains all of Tutti's modules, so it comes first in PYTHONPATH. The
    checkout supplies the benchmark's own code and the test libraries.
    """
    python = _python(EDGECTL_PACKAGE)
    if sys.executable != python:
        packaged = map(site_packages, (EDGECTL_PACKAGE, HUB_PACKAGE, NODE_PACKAGE))
        folders = (*packaged, measure.ROOT, sysconfig.get_path("purelib"))
        os.environ["PYTHONPATH"] = os.pathsep.join(map(str, folders))
        os.execv(python, (python, "-Pm", "tests.bench", *sys.argv[1:]))  # noqa: S606 - no shell
    if not Path(edge.__file__).is_relative_to(UNPACKED):
        raise BenchFailed(f"{edge.__file__} is not a packaged module")


def check_process(pid: int, package: DebianPackage) -> None:
    """Raise `BenchFailed` unless the command line shows that a process runs from a package."""
    argv = processes.command_line(pid)
    if argv[:1] != [_python(package)]:
        raise BenchFailed(f"process {pid} does not run from {package.name}: {' '.join(argv)}")
    if b"\0PYTHONPATH=" in b"\0" + Path(f"/proc/{pid}/environ").read_bytes():
        raise BenchFailed(f"process {pid} has a PYTHONPATH, which overrides {package.name}")


def installed_size(package: DebianPackage, root: Path = UNPACKED) -> float:
    """Return the disk space of a package with bytecode and without device packages, in MiB."""
    folders = (root / package.venv[1:], root / "usr" / "share" / "doc" / package.name)
    total = measure.run(("du", "-skc", "--exclude=*.deb", *map(str, folders))).splitlines()[-1]
    return int(total.split()[0]) / 1024


def _cached_runtime(arch: Architecture) -> Path:
    with tempfile.TemporaryDirectory() as inputs:
        for path in (conda.LOCK_FILE, conda.__file__, runtime.__file__):
            shutil.copy(path, inputs)
        install = partial(runtime.install, arch)
        return download_cache.cached_folder(f"python-{arch}", Path(inputs), install)


def _cached_libraries(package: DebianPackage, arch: Architecture, wheel: Path) -> Path:
    requirements, lock = environment.read_requirements(package, wheel)

    def install(folder: Path) -> None:
        libraries.install(package, arch, requirements, lock, folder)
        compile_bytecode(folder)

    with tempfile.TemporaryDirectory() as inputs:
        Path(inputs, "lock").write_text(requirements + lock)
        shutil.copy(conda.LOCK_FILE, inputs)
        for module in (docstrings, libraries, signatures, wheels):
            shutil.copy(module.__file__, inputs)
        return download_cache.cached_folder(f"{package.name}-{arch}", Path(inputs), install)


def _reuse_bytecode(previous: Path) -> None:
    """Keep the bytecode of unchanged modules, with the timestamp that makes it valid."""
    for bytecode in list(previous.rglob("*.pyc")):
        old = bytecode.parent.with_name(f"{bytecode.name.partition('.')[0]}.py")
        new = UNPACKED / old.relative_to(previous)
        if new.exists() and new.read_bytes() == old.read_bytes():
            shutil.copystat(old, new)
            (new.parent / "__pycache__").mkdir(exist_ok=True)
            bytecode.replace(UNPACKED / bytecode.relative_to(previous))


def _venv(package: DebianPackage) -> Path:
    return UNPACKED / package.venv[1:]


def _python(package: DebianPackage) -> str:
    return str(_venv(package) / "bin" / "python")


def _source_digest() -> str:
    """Return a digest of the source files and of the checkout's path, which launchers contain."""
    git = ("git", "-c", "safe.directory=*", "-C", str(measure.ROOT))
    names = measure.run((*git, "ls-files", "-z", "-co", "--exclude-standard", *SOURCES))
    digest = hashlib.sha256()
    for path in sorted(measure.ROOT / name for name in names.split("\0")):
        if path.is_file():
            digest.update(bytes(path) + b"\0" + path.read_bytes())
    return digest.hexdigest()
