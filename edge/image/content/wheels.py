"""The device's Python: its environment ``/opt/tutti``, made on the builder.

Compiled wheels for the target come from a lock with hashes, our own packages from a
wheel of the repository, without what only operators and hubs use.
"""

import os
import shutil
import sys
import tempfile
import zipfile
from importlib import metadata
from pathlib import Path

from edge.errors import ImageError
from edge.image.content import pruning, tools
from edge.image.content.parts import Architecture
from edge.install.programs import OURS

PLATFORMS: dict[Architecture, str] = {
    "amd64": "x86_64-manylinux_2_36",
    "arm64": "aarch64-manylinux_2_36",
}
"""What uv calls our targets; glibc 2.36 is Debian 12's."""
PYTHON = "3.11"
PACKAGES = f"lib/python{PYTHON}/site-packages"
HOME = "opt/tutti"
DATA = ".data/"
"""What a wheel has for other places than Python's packages: documentation."""
SCRIPT = """\
#!{home}/bin/python
import sys

from {module} import {function}

sys.exit({function}())
"""
SETTINGS = f"""\
home = /usr/bin
include-system-site-packages = false
version = {PYTHON}
"""
WHEEL_MAX = 32 * 1024 * 1024
"""Bytes of our own wheel, unpacked; it has about three million."""


def install(source: Path, lock: Path, architecture: Architecture, root: Path) -> None:
    """Make the environment below ``root``, with our own packages from ``source``.

    Raises:
        ImageError: a wheel is missing for the target, a hash differs, no network.
    """
    home = root / HOME
    target = home / PACKAGES
    target.mkdir(parents=True)
    fetch(lock, architecture, PYTHON, target)
    add_ours(source, target)
    pruning.prune(target, "node")
    (home / "pyvenv.cfg").write_text(SETTINGS)
    (home / "bin").mkdir()
    (home / "bin" / "python").symlink_to(f"/usr/bin/python{PYTHON}")
    write_script(home / "bin" / "edge-node", f"/{HOME}", target)


def write_script(script: Path, home: str, site: Path) -> None:
    """Write a command that calls its entry point in pyproject.toml, as pip would.

    ``site`` has our installed wheel; ``home`` is the environment's path on the target.

    Raises:
        ImageError: the wheel has no entry point of that name.
    """
    for ours in metadata.distributions(name="tutti-edge", path=[str(site)]):
        for entry in ours.entry_points.select(
            group="console_scripts", name=script.name
        ):
            text = SCRIPT.format(home=home, module=entry.module, function=entry.attr)
            script.write_text(text)
            script.chmod(0o755)
            return
    problem = f"cannot find the entry point of {script.name} in {site}"
    raise ImageError(f"{problem}; reinstall tutti-edge, or build from a clone")


def fetch(lock: Path, architecture: Architecture, python: str, target: Path) -> None:
    """Install what a lock names into ``target``, for another machine and Python.

    Raises:
        ImageError: a wheel is missing for them, a hash differs, no network.
    """
    _uv(
        "pip", "install", "--target", str(target), "--python-version", python,
        "--python-platform", PLATFORMS[architecture], "--require-hashes", "--no-deps",
        "--only-binary", ":all:", "--link-mode", "copy", "--requirements", str(lock),
    )  # fmt: skip
    _tidy(target)


def add_ours(source: Path, target: Path) -> None:
    """Put our own packages into ``target``.

    ``source`` is a clone, or the folder that edgectl is installed in.
    """
    if (source / "pyproject.toml").is_file():
        with tempfile.TemporaryDirectory() as folder:
            unpack(build(source, Path(folder)), target)
        return
    patterns = (*OURS, "tutti_edge-*.dist-info")
    found = (path for name in patterns for path in source.glob(name))
    for file in (each for path in found for each in path.rglob("*") if each.is_file()):
        name = str(file.relative_to(source))
        if file.parent.name != "__pycache__":
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, target / name)
    _tidy(target)


def build(source: Path, folder: Path) -> Path:
    """Return the wheel of the repository, built into ``folder``."""
    _uv(
        "build",
        "--wheel",
        "--no-build-isolation",
        "--out-dir",
        str(folder),
        str(source),
    )
    return next(iter(folder.glob("*.whl")))


def _uv(*argv: str) -> None:
    # uv needs what the builder configured: an index, a proxy, a cache.
    python = ("--python", sys.executable) if argv[0] == "build" else ()
    beside = Path(sys.executable).parent / "uv"
    uv = beside if beside.exists() else shutil.which("uv")
    if uv is None:
        problem = "cannot find the program uv, which fetches what devices run"
        raise ImageError(f"{problem}: `pip install uv`, in the environment of edgectl")
    tools.call(uv, "--quiet", *argv, *python, extra=dict(os.environ))


def _tidy(target: Path) -> None:
    """Remove what tells where and when a wheel was installed, and its commands."""
    for name in ("direct_url.json", "REQUESTED", "uv_cache.json", "RECORD"):
        for path in target.glob(f"*.dist-info/{name}"):
            path.unlink()
    for path in (*target.glob("bin/*"), *target.glob(".lock")):
        path.unlink()
    if (target / "bin").is_dir():
        (target / "bin").rmdir()


def unpack(wheel: Path, target: Path) -> None:
    """Put what a machine uses of our wheel into ``target``.

    Raises:
        ImageError: it is larger than it can be.
    """
    with zipfile.ZipFile(wheel) as archive:
        wanted = [each for each in archive.infolist() if DATA not in each.filename]
        if sum(each.file_size for each in wanted) > WHEEL_MAX:
            raise ImageError(f"cannot use {wheel}: larger than {WHEEL_MAX} bytes")
        for each in wanted:
            archive.extract(each, target)
