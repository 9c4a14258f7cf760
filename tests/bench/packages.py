"""The packaged programs that the benchmarks measure.

The Debian packages are built and unpacked under ``.dev/bench``; they are not installed. They are
rebuilt when the source has changed. Two steps stand in for an installation: each launcher script's
first line is pointed at the unpacked environment, and the bytecode is compiled, as in ``postinst``.
"""

import hashlib
import os
import shutil
import sys
import sysconfig
from collections.abc import Sequence
from pathlib import Path

import edge
from edge.ctl.lab.lab_fleet import PROGRAMS_ENV_VAR
from edge.image.package.build import SITE_PACKAGES
from edge.image.package.debian import EDGECTL_PACKAGE, HUB_PACKAGE, NODE_PACKAGE, DebianPackage
from edge.lab import processes
from tests.bench import measure
from tests.bench.measure import PACKAGES_DIR, BenchFailed

PACKAGES = (NODE_PACKAGE, HUB_PACKAGE, EDGECTL_PACKAGE)
SOURCES = ("edge", "hub", "netmesh", "node", "pyproject.toml", "requirements.lock")
DIST, UNPACKED, STAMP = (PACKAGES_DIR / name for name in ("dist", "root", "source-digest"))


def prepare() -> None:
    """Build and unpack the packages if they are out of date, and make labs and hubs use them."""
    digest = _source_digest()
    if not STAMP.exists() or STAMP.read_text() != digest:
        measure.progress(f"building the Debian packages in {PACKAGES_DIR}")
        shutil.rmtree(PACKAGES_DIR, ignore_errors=True)
        measure.run((sys.executable, "-m", "edge.image.package.build", str(DIST)), cwd=measure.ROOT)
        for package in PACKAGES:
            _unpack(package)
        STAMP.write_text(digest)
    os.environ[PROGRAMS_ENV_VAR] = str(UNPACKED / "usr" / "bin")


def describe() -> str:
    """Return the file names of the packages, which include their version."""
    return ", ".join(_deb(package).name for package in PACKAGES)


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


def installed_size(package: DebianPackage) -> float:
    """Return the disk space of a package's files and their bytecode, in MiB."""
    folders = (_venv(package), UNPACKED / "usr" / "share" / "doc" / package.name)
    total = measure.run(("du", "-skc", *map(str, folders))).splitlines()[-1]
    return int(total.split()[0]) / 1024


def _unpack(package: DebianPackage) -> None:
    measure.run(("dpkg-deb", "--extract", str(_deb(package)), str(UNPACKED)))
    venv = _venv(package)
    launcher = venv / "bin" / package.program
    launcher.write_text(launcher.read_text().replace(f"#!{package.venv}/", f"#!{venv}/", 1))
    compile_all = (_python(package), "-m", "compileall", "-q")
    measure.run((*compile_all, str(site_packages(package))), env={})


def _venv(package: DebianPackage) -> Path:
    return UNPACKED / package.venv[1:]


def _python(package: DebianPackage) -> str:
    return str(_venv(package) / "bin" / "python")


def _deb(package: DebianPackage) -> Path:
    architecture = measure.run(("dpkg", "--print-architecture")).strip()
    return next(DIST.glob(f"{package.name}_*_{architecture}.deb"))


def _source_digest() -> str:
    """Return a digest of the source files and of the checkout's path, which launchers contain."""
    git = ("git", "-c", "safe.directory=*", "-C", str(measure.ROOT))
    names = measure.run((*git, "ls-files", "-z", "-co", "--exclude-standard", *SOURCES))
    digest = hashlib.sha256()
    for path in sorted(measure.ROOT / name for name in names.split("\0")):
        if path.is_file():
            digest.update(bytes(path) + b"\0" + path.read_bytes())
    return digest.hexdigest()
