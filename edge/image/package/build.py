"""`./dev package`: the wheel, the source archive, and Debian packages for two machines.

Everything lands in ``dist/``, with the digests in SHA256SUMS. The same commit makes the
same bytes. The hub's package brings those of devices, to hand them out, and edgectl's
brings their digests: the hub cannot hand out others.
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
"""Where hub and edgectl look for the packages of devices, or their digests."""
SUMS = "SHA256SUMS"

Fill = Callable[[Path], None]
"""Puts something more into the environment of a package."""


def main() -> None:
    """Build everything into the folder that was named, ``dist`` without one."""
    out = Path(sys.argv[1] if len(sys.argv) > 1 else "dist").absolute()
    os.environ["SOURCE_DATE_EPOCH"] = str(payload.epoch_of(SOURCE))
    try:
        shutil.rmtree(out, ignore_errors=True)
        out.mkdir(parents=True)
        os.chdir(SOURCE)  # hatchling builds what is here
        build = ("-Pm", "hatchling", "build", "-d", out)
        tools.call(sys.executable, *build, extra=dict(os.environ))
        _debian(next(out.glob("*.whl")))
        (out / SUMS).write_text(sums(out))
    except (ImageError, OSError) as error:
        sys.exit(f"package: {error}")
    for path in sorted(out.iterdir()):
        print(f"{path.stat().st_size / 1e6:6.1f} MB  {path}")


def sums(folder: Path) -> str:
    """Return the digests of the files in a folder, as sha256sum reads them."""
    return "".join(
        f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n"
        for path in sorted(folder.iterdir())
    )


def _debian(ours: Path) -> None:
    machines: tuple[Architecture, ...] = get_args(Architecture)
    with tempfile.TemporaryDirectory() as name:
        devices = Path(name)
        for each in machines:
            shutil.copy(make(NODE, each, ours), devices)

        def hand_out(home: Path) -> None:
            shutil.copytree(devices, home / HANDED_OUT)

        def know(home: Path) -> None:
            (home / HANDED_OUT).mkdir(parents=True)
            (home / HANDED_OUT / SUMS).write_text(sums(devices))

        for each in machines:
            make(HUB, each, ours, hand_out)
            make(EDGECTL, each, ours, know)


def make(
    package: Package, machine: Architecture, ours: Path, fill: Fill = lambda _: None
) -> Path:
    """Return the package for one kind of machine, built beside ``ours``, our wheel.

    Raises:
        ImageError: a wheel is missing for it, a hash differs, dpkg-deb failed.
    """
    made = ours.parent / f"{package.name}_{__version__}_{machine}.deb"
    with tempfile.TemporaryDirectory() as name:
        root = Path(name) / "root"
        home = root / package.home[1:]
        _environment(package, machine, ours, home)
        fill(home)
        add_system(package, root)
        payload.level(root, payload.epoch_of(SOURCE))
        size = sum(path.lstat().st_size for path in root.rglob("*")) // 1024
        add_control(package, root, debian.control(package, __version__, machine, size))
        # zstd: packed in a tenth of the time, and a quarter larger than with xz.
        pack = ("--root-owner-group", "-Zzstd", "-z9", "--build")
        tools.call("dpkg-deb", *pack, root, made)
    return made


def _environment(
    package: Package, machine: Architecture, ours: Path, home: Path
) -> None:
    site = home / SITE
    site.mkdir(parents=True)
    names = locks.needed(
        "tutti-edge", package.extra, lambda each: metadata.requires(each) or ()
    )
    lock = home.parent / "lock"
    lock.write_text(locks.part((SOURCE / "requirements.lock").read_text(), names))
    for python in PYTHONS:
        fetched = home.parent / python
        wheels.fetch(lock, machine, python, fetched)
        shutil.copytree(fetched, site, dirs_exist_ok=True)
        shutil.rmtree(fetched)
        (home / "lib" / f"python{python}").symlink_to("python3")
    lock.unlink()
    add_program(package, ours, home)


def add_program(package: Package, ours: Path, home: Path) -> None:
    """Put in our wheel, the link to Python, and the package's command."""
    wheels.unpack(ours, home / SITE)
    # edgectl needs everything: it runs hubs and devices in labs, and builds images.
    if package is not EDGECTL:
        pruning.prune(home / SITE, package.source)
    (home / "pyvenv.cfg").write_text(SETTINGS)
    (home / "bin").mkdir()
    (home / "bin" / "python").symlink_to("/usr/bin/python3")
    wheels.write_script(home / "bin" / package.program, package.home, home / SITE)


def add_system(package: Package, root: Path) -> None:
    """Put in what the rest of the system reads: command, units, settings, manual."""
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
    """Put in what dpkg reads: fields, scripts, and which files are settings."""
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
