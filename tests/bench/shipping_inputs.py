"""The application of the shipping benchmark: Flask, numpy and pandas on Debian 12.

The two base images and the wheels are downloaded once, into the user's cache folder.
"""

import re
import shutil
import sys
import tarfile
from pathlib import Path

from tests.bench import measure
from tests.support import download_cache

APP = Path(__file__).with_name("shipping_app")
OLD_NUMPY, NEW_NUMPY = "numpy==2.2.5", "numpy==2.2.6"
MAIN_ONLY = """--setup-hook=sed -i -E '/bookworm-(updates|security)/d' "$1/etc/apt/sources.list" """
BASES = {"old": (MAIN_ONLY,), "new": ()}
"""Options of mmdebstrap, whose default sources include Debian's updates and security updates."""
SLIM = ("/usr/share/doc/*", "/usr/share/man/*", "/usr/share/locale/*", "/usr/share/info/*")
"""What Debian's slim images leave out."""
SERVER = """\
import logging

import flask
import numpy
import pandas

logging.getLogger("werkzeug").setLevel(logging.WARNING)
app = flask.Flask(__name__)


@app.get("/")
def index():
    total = pandas.Series(numpy.arange(4)).sum()
    return f"{greeting} {{total}}"


app.run("0.0.0.0", 8000)
"""


def download() -> Path:
    """Return a folder with ``old.tar``, ``new.tar`` and ``wheels/``."""
    return download_cache.cached_folder("shipping", APP, _download)


def _download(folder: Path) -> None:
    measure.progress("downloading the wheels and building two base images, once")
    pip = (sys.executable, "-m", "pip", "download", "--no-deps", "--only-binary=:all:")
    pip += ("--python-version=3.11", "--dest", str(folder / "wheels"))
    measure.run((*pip, "--requirement", str(APP / "requirements.txt")))
    measure.run((*pip, NEW_NUMPY))
    options = ("--variant=minbase", "--include=python3,python3-pip")
    options += tuple(f"--dpkgopt=path-exclude={each}" for each in SLIM)
    for name, more in BASES.items():
        measure.run(("mmdebstrap", *options, *more, "bookworm", str(folder / f"{name}.tar")))


def write_context(folder: Path, downloads: Path) -> None:
    """Write the build context. Tutti's own source stands in for the rest of the application."""
    shutil.copytree(APP, folder)
    shutil.copytree(downloads / "wheels", folder / "wheels")
    for package in ("edge", "hub", "node"):
        ignore = shutil.ignore_patterns("__pycache__")
        shutil.copytree(measure.ROOT / package, folder / "src" / package, ignore=ignore)
    set_greeting(folder, "first")


def set_greeting(context: Path, greeting: str) -> None:
    """Change one line of the application."""
    (context / "src" / "app.py").write_text(SERVER.format(greeting=greeting))


def upgrade_numpy(context: Path) -> None:
    requirements = context / "requirements.txt"
    requirements.write_text(requirements.read_text().replace(OLD_NUMPY, NEW_NUMPY))


def updated_packages(downloads: Path) -> list[str]:
    """Return the names of the Debian packages whose version differs between the base images."""
    old, new = (_installed_packages(downloads / f"{name}.tar") for name in BASES)
    return sorted(name for name, _ in new - old)


def _installed_packages(root: Path) -> set[tuple[str, str]]:
    with tarfile.open(root) as archive:
        status = archive.extractfile("./var/lib/dpkg/status").read().decode()
    return set(re.findall(r"^Package: (\S+).*?^Version: (\S+)", status, re.MULTILINE | re.DOTALL))
