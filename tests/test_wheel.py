"""What pip installs is all that programs read, whatever it is made from."""

import os
import tarfile
import zipfile
from pathlib import Path

import pytest
from hatchling.builders.sdist import SdistBuilder
from hatchling.builders.wheel import WheelBuilder

from tests.test_layout import FILES, PACKAGES, ROOT

PLACES = {
    "firmware-images": "edge/image/recipes",
    "docs": "tutti_edge-{0}.data/data/share/doc/tutti/docs",
}
"""Folders of the clone that have another place in a wheel; pictures have none."""

pytestmark = pytest.mark.slow


def committed() -> dict[str, bool]:
    """Return where the files of a clone should be, and whether they are programs."""
    version = WheelBuilder(str(ROOT)).metadata.version
    found = {}
    for path in FILES:
        top, *rest = path.relative_to(ROOT).parts
        if top in {*PACKAGES, *PLACES} and path.suffix != ".png":
            place = PLACES.get(top, top).format(version)
            found["/".join((place, *rest))] = os.access(path, os.X_OK)
    return found


def packed(source: Path, folder: Path) -> dict[str, bool]:
    """Return what a wheel made from ``source`` has, and which of it are programs."""
    (made,) = WheelBuilder(str(source)).build(directory=str(folder))
    with zipfile.ZipFile(made) as archive:
        files = archive.infolist()
    return {each.filename: bool(each.external_attr >> 16 & 0o111) for each in files}


def test_the_wheel_of_a_clone_is_whole(tmp_path: Path) -> None:
    """Units, migrations, recipes, the manual; and programs can still be started."""
    found, wanted = packed(ROOT, tmp_path), committed()
    assert {name: found.get(name) for name in wanted} == wanted


def test_the_source_archive_makes_the_same_wheel(tmp_path: Path) -> None:
    """Some install from it, and no clone is there then."""
    (made,) = SdistBuilder(str(ROOT)).build(directory=str(tmp_path))
    with tarfile.open(made) as archive:
        # Debian 12's Python has no filters yet, and later ones warn without.
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(tmp_path / "source")  # noqa: S202 - we just made it
    (source,) = (tmp_path / "source").iterdir()
    assert packed(source, tmp_path / "a") == packed(ROOT, tmp_path / "b")
