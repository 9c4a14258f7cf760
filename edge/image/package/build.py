"""`./dev package`: build the wheel, the sdist and Debian packages for amd64 and arm64.

The output goes to ``dist/``, with digests in SHA256SUMS, and is reproducible for a
commit. The hub's package includes the device packages so that it can serve them. The
edgectl package includes their digests, so that a hub cannot substitute others.
"""

import gzip
import hashlib
import os
import shutil
import sys
import tempfile
from collections.abc import Callable
from importlib import metadata
from pathlib import Path
from typing import get_args

from edge import __version__
from edge.errors import ImageError
from edge.image.content import payload, pruning, tools, wheels
from edge.image.content.parts import Architecture
from edge.image.package import debian, locks
from edge.image.package.debian import EDGECTL, HUB, NODE, PYTHONS, Package
from edge.install import apparmor, hook, packages, steps

SOURCE = Path(__file__).parents[3]
SITE = "lib/python3/site-packages"
SETTINGS = "home = /usr/bin\ninclude-system-site-packages = false\n"
HANDED_OUT = "share/packages"
"""Where the hub finds the device packages, and edgectl their digests."""
SUMS = "SHA256SUMS"

Fill = Callable[[Path], None]
"""Adds further files to a package's Python environment."""


def main() -> None:
    """Build everything into the directory in ``argv[1]``, by default ``dist``."""
    out = Path(sys.argv[1] if len(sys.argv) > 1 else "dist").absolute()
    os.environ["SOURCE_DATE_EPOCH"] = str(payload.epoch_of(SOURCE))
    try:
        shutil.rmtree(out, ignore_errors=True)
        out.mkdir(parents=True)
        os.chdir(SOURCE)  # hatchling builds the current directory
        build = ("-Pm", "hatchling", "build", "-d", out)
        tools.call(sys.executable, *build, extra=dict(os.environ))
        _build_debs(next(out.glob("*.whl")))
        (out / SUMS).write_text(sums(out))
    except (ImageError, OSError) as error:
        sys.exit(f"package: {error}")
    for path in sorted(out.iterdir()):
        print(f"{path.stat().st_size / 1e6:6.1f} MB  {path}")


def sums(folder: Path) -> str:
    """Return the digests of the files in a folder, in the format of sha256sum."""
    return "".join(
        f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n"
        for path in sorted(folder.iterdir())
    )


def _build_debs(wheel: Path) -> None:
    architectures: tuple[Architecture, ...] = get_args(Architecture)
    with tempfile.TemporaryDirectory() as name:
        devices = Path(name)
        for each in architectures:
            shutil.copy(make(NODE, each, wheel), devices)

        def add_device_packages(home: Path) -> None:
            shutil.copytree(devices, home / HANDED_OUT)

        def add_checksums(home: Path) -> None:
            (home / HANDED_OUT).mkdir(parents=True)
            (home / HANDED_OUT / SUMS).write_text(sums(devices))

        for each in architectures:
            make(HUB, each, wheel, add_device_packages)
            make(EDGECTL, each, wheel, add_checksums)


def make(
    package: Package, arch: Architecture, wheel: Path, add_files: Fill = lambda _: None
) -> Path:
    """Build a Debian package next to Tutti's ``wheel`` and return its path.

    Raises:
        ImageError: a wheel is missing, a hash differs, or dpkg-deb failed.
    """
    deb = wheel.parent / f"{package.name}_{__version__}_{arch}.deb"
    with tempfile.TemporaryDirectory() as name:
        root = Path(name) / "root"
        home = root / package.home[1:]
        _create_venv(package, arch, wheel, home)
        add_files(home)
        add_system(package, root)
        payload.level(root, payload.epoch_of(SOURCE))
        size = sum(path.lstat().st_size for path in root.rglob("*")) // 1024
        add_control(package, root, debian.control(package, __version__, arch, size))
        # zstd takes a tenth of the time of xz, and the package is a quarter larger.
        pack = ("--root-owner-group", "-Zzstd", "-z9", "--build")
        tools.call("dpkg-deb", *pack, root, deb)
    return deb


def _create_venv(package: Package, arch: Architecture, wheel: Path, home: Path) -> None:
    site = home / SITE
    site.mkdir(parents=True)
    names = locks.needed(
        "tutti-edge", package.extra, lambda each: metadata.requires(each) or ()
    )
    lock = home.parent / "lock"
    lock.write_text(locks.part((SOURCE / "requirements.lock").read_text(), names))
    for python in PYTHONS:
        fetched = home.parent / python
        wheels.fetch(lock, arch, python, fetched)
        shutil.copytree(fetched, site, dirs_exist_ok=True)
        shutil.rmtree(fetched)
        (home / "lib" / f"python{python}").symlink_to("python3")
    lock.unlink()
    add_program(package, wheel, home)


def add_program(package: Package, wheel: Path, home: Path) -> None:
    """Add Tutti's modules, the Python link and the command to the environment."""
    wheels.unpack(wheel, home / SITE)
    # edgectl needs everything: it runs hubs and devices in labs, and builds images.
    if package is not EDGECTL:
        pruning.prune(home / SITE, package.source)
    (home / "pyvenv.cfg").write_text(SETTINGS)
    (home / "bin").mkdir()
    (home / "bin" / "python").symlink_to("/usr/bin/python3")
    wheels.write_script(home / "bin" / package.program, package.home, home / SITE)


def add_system(package: Package, root: Path) -> None:
    """Add the files outside the environment: command link, units, config, manual."""
    (root / "usr" / "bin").mkdir()
    link = root / "usr" / "bin" / package.program
    link.symlink_to(f"../lib/{package.name}/bin/{package.program}")
    units = SOURCE / package.source / "systemd"
    for unit in units.rglob("*") if package.units else ():
        if unit.is_file():
            path = root / steps.PACKAGED[1:] / unit.relative_to(units)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(steps.placed(unit.read_text(), package.home))
    if package is NODE:
        for file in (packages.PODMAN, apparmor.RULES):
            path = root / file.path[1:]
            path.parent.mkdir(parents=True)
            path.write_text(file.text)
        path = root / hook.FOLDER[1:] / hook.NAME
        path.parent.mkdir(parents=True)
        path.write_text(hook.definition(f"{package.home}/{SITE}"))
    manual = root / "usr" / "share" / "doc" / package.name
    no_pictures = shutil.ignore_patterns("images")
    shutil.copytree(SOURCE / "docs", manual / "docs", ignore=no_pictures)
    shutil.copy(SOURCE / "README.md", manual)
    shutil.copy(SOURCE / "LICENSE", manual / "copyright")
    changes = (SOURCE / "CHANGELOG.md").read_bytes()
    (manual / "changelog.gz").write_bytes(gzip.compress(changes, mtime=0))
    (root / package.home[1:] / "share" / "doc").mkdir(parents=True)
    (root / package.home[1:] / "share" / "doc" / "tutti").symlink_to(
        f"/usr/share/doc/{package.name}"
    )


def add_control(package: Package, root: Path, control: str) -> None:
    """Add dpkg's control file, maintainer scripts and list of conffiles."""
    files = {"control": control, **debian.scripts(package)}
    in_etc = sorted(filter(Path.is_file, root.glob("etc/**/*")))
    settings = [f"/{path.relative_to(root)}" for path in in_etc]
    if settings:
        files["conffiles"] = "".join(f"{each}\n" for each in settings)
    (root / "DEBIAN").mkdir()
    for name, text in files.items():
        path = root / "DEBIAN" / name
        path.write_text(text)
        path.chmod(0o755 if text.startswith("#!") else 0o644)


if __name__ == "__main__":
    main()
